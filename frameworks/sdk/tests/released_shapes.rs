//! A program that builds the types of `sdk::grants` with struct literals and matches them exhaustively. It must still
//! compile, so these types can't get fields or variants.

#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sdk::grants::{GrantsCopy, UnknownGrants};
use security::access::{
    AccessChange, Action, ActionRow, Change, Check, Decision, Grant, Grants, Needs, Object, ObjectKind, Path,
    Policy, Reason, Role, Subject, Who, allows,
};

fn grants() -> Grants {
    let grant = Grant { who: Who::Name("ops".to_owned()), role: Role::Admin, path: Path::root() };
    Grants { version: 1, rows: vec![grant], teams: BTreeMap::new() }
}

#[tokio::test]
async fn grants_copy_keeps_its_released_methods() {
    let copy = GrantsCopy::default();
    let (UnknownGrants::NoAnswer(_) | UnknownGrants::Refused(_)) = copy.current().unwrap_err();
    copy.restore(Arc::new(grants()));
    let stored: Arc<Grants> = copy.changed_from(Some(&Arc::default())).await;
    assert_eq!(Grants::from_json(&stored.to_json()).unwrap(), grants());
    let policy = Policy { acls: None, grants: stored };
    assert_eq!(copy.current().unwrap(), policy);
    // It would wait for a master, so only its type is checked.
    let _waiting: &dyn Future<Output = Result<Policy, UnknownGrants>> = &copy.policy();

    let object = Object { name: None, path: Path::root() };
    let Decision { allowed, reason } = allows(&policy, &Subject::named("ops"), Action::EditApp, &object);
    assert!(allowed && reason == Reason::Grant(0));
    assert!(Policy::default().is_open());
}

#[test]
fn change_enum_keeps_its_released_variants() {
    let ops = Subject::named("ops");
    let who = Who::Team("web".to_owned());
    let members = BTreeSet::from(["anna".to_owned()]);
    let mut changed = grants();
    for change in [
        Change::Team { name: "web".to_owned(), add: members, remove: BTreeSet::new() },
        Change::Grant(Grant { who: who.clone(), role: Role::Edit, path: Path::of("/shop") }),
        Change::Revoke { who, path: Path::of("/shop") },
    ] {
        match &change {
            Change::Grant(_) | Change::Revoke { .. } => assert_eq!(change.path(), Path::of("/shop")),
            Change::Team { .. } => assert!(change.path().is_root()),
        }
        changed = changed.change(&change, &ops, &[]).unwrap();
        let received: AccessChange = serde_json::from_value(serde_json::json!(change)).unwrap();
        assert_eq!(received, AccessChange::from(change));
    }
    let Grants { version, rows, teams } = changed;
    assert_eq!((version, rows.len(), teams.len()), (4, 1, 1));
}

// Each `let` with alternatives compiles only while they are exhaustive.
#[test]
fn decision_enum_keeps_its_released_variants() {
    let Grant { who, role, path: _ } = grants().rows.remove(0);
    let (Who::Everyone | Who::Name(_) | Who::Team(_)) = who;
    let (Role::View | Role::Edit | Role::Admin) = role;
    let ActionRow { name: _, objects: _, kind, needs } = Action::EditApp.row();
    let (ObjectKind::Names | ObjectKind::Roles | ObjectKind::Whole | ObjectKind::Own) = kind;
    let (Needs::Nothing | Needs::AtPath(_) | Needs::InCluster(_) | Needs::Anywhere(_)) = needs;
    let (Reason::Rule(_)
    | Reason::NotPermissive
    | Reason::Grant(_)
    | Reason::NoGrant(_)
    | Reason::Token(_)
    | Reason::NoRoleNeeded) = Reason::NoRoleNeeded;
    let (Check::Open
    | Check::Login
    | Check::Gate(_)
    | Check::Objects(_)
    | Check::Filter(_)
    | Check::ByCall
    | Check::PassedOn) = Check::Open;
}

#[test]
#[rustfmt::skip]
fn action_enum_keeps_its_released_variants() {
    use Action::*;

    let (
        RegisterFramework | RunTask | TeardownFramework | ReserveResources | UnreserveResources | CreateVolume
        | DestroyVolume | ResizeVolume | CreateBlockDisk | DestroyBlockDisk | CreateMountDisk |
        DestroyMountDisk | DestroyRawDisk | GetQuota | UpdateQuota | UpdateWeight | ViewRole | GetEndpoint |
        ViewFramework | ViewTask | ViewExecutor | ViewContainer | AccessSandbox | LaunchNestedAsUser |
        LaunchNestedUnderParent | LaunchSessionAsUser | LaunchSessionUnderParent | KillNested | WaitNested |
        RemoveNested | AttachInput | AttachOutput | AccessMesosLog | ViewFlags | SetLogLevel | RegisterAgent |
        UpdateMaintenanceSchedule | GetMaintenanceSchedule | StartMaintenance | StopMaintenance |
        GetMaintenanceStatus | DrainAgent | DeactivateAgent | ReactivateAgent | MarkAgentGone |
        LaunchStandalone | KillStandalone | WaitStandalone | RemoveStandalone | ViewStandalone |
        ModifyResourceProvider | MarkResourceProviderGone | ViewResourceProvider | PruneImages | ViewCluster |
        ViewApp | EditApp | UseService | ViewServers | ManageServers | ChangeNetworks | ViewGrants |
        ChangeGrants | ListSecrets | ChangeSecret | ViewRecord
    ) = EditApp;
}

#[test]
fn credentials_and_tls_are_read_from_flag_values() {
    let values = model::flags::FlagValues::default();
    assert!(security::AuthHeader::from_flags(&values).unwrap().is_none());
    assert!(security::tls::TlsSettings::from_flags(&values).unwrap().is_none());
}

#[test]
fn credential_constructors_keep_their_released_error_type() {
    use security::credentials::{Credential, parse_login, parse_one};

    let all: [Result<Credential, String>; 3] =
        [Credential::new("a", "b"), parse_login("a:b"), parse_one("a b")];
    for credential in all {
        assert!(security::AuthHeader::fixed(&credential.unwrap()).is_some());
    }
}

//! Tests of the decision about default routes.

use serde_json::{Value, json};

use super::*;
use crate::fixtures::{snapshot, stack};

/// An app of the stack `shop`. A port is written as `PUBLICATION[/PROTOCOL]`.
fn app(name: &str, ports: &[&str]) -> Value {
    let mapping = |port: &&str| {
        let (publication, protocol) = port.split_once('/').unwrap_or((*port, "tcp"));
        json!({"containerPort": 8080, "protocol": protocol, "labels": {PUBLISH_LABEL: publication}})
    };
    let mappings: Vec<Value> = ports.iter().map(mapping).collect();
    json!({"id": format!("/shop/{name}"), "container": {"portMappings": mappings}})
}

/// An app that has the default route of port 80.
fn sharing(id: &str) -> Value {
    let mut definition = app("web", &["80"]);
    definition["id"] = json!(id);
    definition["labels"] = json!({"tepui.default_route.80": "0"});
    definition
}

/// An admin's cluster without teams.
fn plain(deployed: &Value) -> IngressStatus {
    let ingress = IngressInfo { ports: vec![80, 443], ..IngressInfo::default() };
    let holders = labelled_holders(&snapshot(deployed.clone()));
    IngressStatus { ingress, holders, is_admin: true, may_edit_owner: true }
}

/// A cluster in which `/shop` is a team.
fn team(holders: &[&str], is_admin: bool) -> IngressStatus {
    let ingress =
        IngressInfo { ports: vec![80, 443], has_teams: true, is_team: true, ..IngressInfo::default() };
    let holders = holders.iter().map(|path| Path::of(path)).collect();
    IngressStatus { ingress, holders, is_admin, may_edit_owner: true }
}

struct Chosen {
    stack: Stack,
    claim: Option<NewClaim>,
    ports: BTreeMap<String, Vec<u16>>,
    notes: String,
}

/// The labels of a stack, as `ID:PORT=INDEX`.
fn routes(stack: &Stack) -> String {
    let mut routes = Vec::new();
    for app in &stack.objects {
        for port in [80, 443, 8080] {
            if let Some(index) = app.definition.label(&label_key(port)) {
                routes.push(format!("{}:{port}={index}", app.id));
            }
        }
    }
    routes.join(" ")
}

fn choose(files: Value, deployed: Value, standing: IngressStatus, recreate: bool) -> Chosen {
    let mut stack = stack(files);
    let snapshot = snapshot(deployed);
    let mut options = Options::default();
    options.selection.recreate = recreate;
    let services = ["web", "other"].map(|name| (format!("/shop/{name}"), name)).into();
    let mut findings = Findings::default();
    copy_deployed_labels(&mut stack, &snapshot);
    let Assignment { claim, ports } = Chooser { standing, snapshot: &snapshot, options: &options, services }
        .choose(&mut stack, &mut findings);
    let notes: Vec<&str> = findings.notes.iter().map(|note| note.message.as_str()).collect();
    Chosen { stack, claim, ports, notes: notes.join("\n") }
}

fn choose_plain(files: Value, deployed: Value, recreate: bool) -> Chosen {
    let standing = plain(&deployed);
    choose(files, deployed, standing, recreate)
}

#[test]
fn new_service_gets_the_tcp_ports_of_the_ingress_that_have_no_host_address() {
    for (ports, expected) in [
        (&["8080", "80", "443/udp,tcp"][..], "/shop/web:80=1 /shop/web:443=2"),
        (&["443/udp", "443"][..], "/shop/web:443=1"),
        (&["127.0.0.1:80", "80"][..], "/shop/web:80=1"),
        (&["8080", "443/udp", "127.0.0.1:80", "0.0.0.0:443"][..], ""),
    ] {
        let chosen = choose_plain(json!([app("web", ports)]), json!([]), false);
        assert_eq!(routes(&chosen.stack), expected, "{ports:?}");
        assert_eq!(chosen.ports.is_empty(), expected.is_empty(), "{ports:?}");
        assert!(chosen.claim.is_none() && (expected.is_empty() || chosen.notes.is_empty()), "{ports:?}");
    }
    let both = choose_plain(json!([app("web", &["80"]), app("other", &["80", "443"])]), json!([]), false);
    assert_eq!(routes(&both.stack), "/shop/web:80=0 /shop/other:443=1");
}

#[test]
fn deployed_service_takes_part_only_on_request_and_then_for_good() {
    let old = json!([app("web", &["80"])]);
    let unchanged = choose_plain(old.clone(), old.clone(), false);
    assert_eq!(routes(&unchanged.stack), "");
    assert!(unchanged.claim.is_none() && unchanged.notes.contains("--force_recreate web"));
    assert_eq!(routes(&choose_plain(json!([app("web", &["80", "443"])]), old.clone(), false).stack), "");
    assert_eq!(routes(&choose_plain(old.clone(), old.clone(), true).stack), "/shop/web:80=0");

    let shared = json!([sharing("/shop/web")]);
    let extended = choose_plain(json!([app("web", &["443", "80"])]), shared.clone(), false);
    assert_eq!(routes(&extended.stack), "/shop/web:80=1 /shop/web:443=0");
    assert!(extended.claim.is_none());
    assert_eq!(routes(&choose_plain(json!([app("web", &["8080"])]), shared.clone(), false).stack), "");

    // A rollback neither adds nor removes the default route of a port that stays.
    let moved = json!([app("web", &["8080"])]);
    let taken = json!([sharing("/blog/web")]);
    for (release, deployed, expected) in [
        (&old, &shared, "/shop/web:80=0"),
        (&shared, &old, ""),
        (&shared, &moved, "/shop/web:80=0"),
        (&shared, &taken, ""),
    ] {
        let mut release = stack(release.clone());
        keep_deployed(&mut release, &snapshot(deployed.clone()));
        assert_eq!(routes(&release), expected);
    }
}

#[test]
fn second_project_is_told_who_has_the_claim() {
    let files = json!([app("web", &["80", "443"])]);
    let catch_all =
        json!({"id": "/blog/web", "labels": {"traefik.http.routers.all.rule": "PathPrefix(`/`)"}});
    for holder in [sharing("/blog/web"), catch_all] {
        let chosen = choose_plain(files.clone(), json!([holder]), true);
        assert_eq!(routes(&chosen.stack), "");
        assert!(
            chosen.notes.contains("/blog/web has the claim host:*; to move it, delete"),
            "{}",
            chosen.notes
        );
    }
    let deployed = json!([sharing("/blog/web")]);
    let taken = choose(files.clone(), deployed.clone(), team(&["/blog", "/blog/web"], true), false);
    assert!(
        taken.claim.is_none() && taken.notes.contains("claim release 'host:*' /blog`"),
        "{}",
        taken.notes
    );
    let released = choose(files, deployed, team(&[], true), false);
    assert_eq!(routes(&released.stack), "/shop/web:80=0 /shop/web:443=1");
}

#[test]
fn team_gets_the_claim_only_from_an_admin() {
    let files = json!([app("web", &["80"])]);
    let member = choose(files.clone(), json!([]), team(&[], false), true);
    assert!(routes(&member.stack).is_empty() && member.claim.is_none());
    let advice = "ask a cluster admin to run `tepui compose -p shop up -d --force_recreate web`";
    assert!(member.notes.contains(advice) && !member.notes.contains("role"), "{}", member.notes);
    let granted = choose(files.clone(), json!([]), team(&["/shop"], false), false);
    assert!(routes(&granted.stack) == "/shop/web:80=0" && granted.claim.is_none());
    let lost = choose(files.clone(), json!([sharing("/shop/web")]), team(&[], false), false);
    assert!(lost.notes.contains("doesn't reach it"), "{}", lost.notes);

    let Chosen { mut stack, claim, .. } = choose(files, json!([]), team(&[], true), false);
    let claim = claim.unwrap();
    claim.withhold_labels(&mut stack);
    assert_eq!(routes(&stack), "");
    let mut plan = Plan { stack, ..Plan::default() };
    claim.add_to(&mut plan);
    assert_eq!(routes(&plan.stack), "/shop/web:80=0");
    assert!(plan.describe().contains("+ claim host:* for /shop (also allows"));
}

#[test]
fn catch_all_routes_are_named() {
    let catch_all =
        json!({"id": "/shop/all", "labels": {"traefik.http.routers.all.rule": "PathPrefix(`/`)"}});
    let files = json!([app("web", &["443"])]);
    let deployed = choose_plain(files, json!([catch_all]), false);
    let in_files = choose_plain(json!([app("web", &["443"]), catch_all]), json!([]), false);
    for Chosen { notes, .. } in [deployed, in_files] {
        assert!(notes.contains("may not reach it, because /shop/all has a route"), "{notes}");
    }
}

#[test]
fn summary_names_the_ports_and_their_substitutes() {
    let mut web = app("web", &["10443/udp,tcp", "10080"]);
    for (index, port) in ["443", "80"].into_iter().enumerate() {
        web["container"]["portMappings"][index]["labels"][published::REQUESTED_LABEL] = json!(port);
    }
    assert_eq!(
        summary(&Definition::of_app(&web), &[80, 443]),
        "ports 80 and 443 reach it for host names without a route; all names at ports 10080 and 10443; UDP only at port 10443"
    );
    let plain = Definition::of_app(&app("web", &["80"]));
    assert_eq!(summary(&plain, &[80]), "port 80 reaches it for host names without a route");
}

#[test]
fn new_routes_that_take_traffic_from_another_project_are_noted() {
    let routed = |rule: &str| json!({"id": "/shop/api", "labels": {"traefik.http.routers.api.rule": rule}});
    let notes = |rule: &str, deployed: Value, taken_ports: &[u16]| {
        let stack = stack(json!([routed(rule)]));
        let snapshot = snapshot(deployed);
        let ingress =
            IngressInfo { ports: vec![80, 443], taken_ports: taken_ports.to_vec(), ..IngressInfo::default() };
        let losses = shadowing::find_losses(&stack.objects.iter().collect::<Vec<_>>(), &snapshot);
        let texts =
            losses.iter().filter_map(|(_, loss)| shadowing::describe(loss, &ingress, "shop", &snapshot));
        texts.collect::<String>()
    };
    let hostless = "PathPrefix(`/api`)";
    let partial = "Host(`a.example`) && PathPrefix(`/api`)";
    assert!(
        notes(hostless, json!([]), &[443])
            .contains("HTTPS connections to the default route of another project")
    );
    assert!(notes(partial, json!([sharing("/blog/web")]), &[80]).contains("default route of /blog/web"));
    assert_eq!(notes(hostless, json!([]), &[80]), "");
    assert_eq!(notes(partial, json!([]), &[]), "");
    assert_eq!(notes("Host(`a.example`)", json!([]), &[80, 443]), "");
    for rule in [hostless, partial] {
        assert_eq!(notes(rule, json!([routed(rule)]), &[80, 443]), "");
    }
}

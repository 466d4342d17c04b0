//! A seeded property test of access. Random users invite new and existing names, log in, create tokens, revoke and remove each other while teams
//! are deleted and recreated. After each step every JWT that was ever issued has exactly the rights of a simple model.
//! `SIM_SEEDS` sets the number of seeds, and `SIM_SEED` selects one.

use std::collections::{BTreeMap, BTreeSet};

use model::Timestamp;
use model::random::SeededRng;
use security::access::{
    AccessChange, AccessPolicy, AccessRecord, Action, Grant, Maker, Object, Path, Redemption, Role,
    SERVER_PRINCIPAL, Subject, TeamChange, TeamSettings, TokenChange, Who,
};
use security::jwt::Key;

use crate::logic::{CheckedLogin, Ledger};
use crate::{NewToken, User};

const DEFAULT_SEEDS: u64 = 40;
const STEPS: usize = 150;
const TEAMS: [&str; 2] = ["shop", "bank"];
const USERS: [&str; 4] = ["anna", "ben", "carl", "dora"];
const ROLES: [Role; 4] = [Role::View, Role::Edit, Role::Admin, Role::Admin];
/// The index of the cluster admin's login.
const ADMIN: usize = 0;

type Name = &'static str;

/// A role of a name in a team.
#[derive(Clone, Copy)]
struct Offer {
    name: Name,
    role: Role,
    team: Name,
}

struct Jwt {
    id: String,
    text: String,
    name: Name,
    limit: Option<(Role, Name)>,
    /// For a CI token: the JWT that has created it.
    maker: Option<usize>,
    is_revoked: bool,
}

/// Who gets the role of an invitation.
#[derive(Clone, Copy, PartialEq)]
enum Given {
    Always,
    ToNewName,
    Never,
}

#[derive(Clone, Copy)]
struct Invite {
    offer: Offer,
    given: Given,
    maker: usize,
    is_void: bool,
    is_used: bool,
}

#[derive(Default)]
struct Model {
    teams: BTreeSet<Name>,
    /// By name and team.
    roles: BTreeMap<(Name, Name), Role>,
    jwts: Vec<Jwt>,
    invites: Vec<Invite>,
}

impl Model {
    fn role(&self, jwt: usize, team: Name) -> Option<Role> {
        if jwt == ADMIN {
            return Some(Role::Admin);
        }
        let Jwt { name, limit, maker, is_revoked, .. } = self.jwts[jwt];
        if is_revoked {
            return None;
        }
        let granted = self.roles.get(&(name, team)).copied();
        let limit = limit.map_or(Some(Role::Admin), |(role, at)| (at == team).then_some(role));
        granted.min(limit).min(maker.map_or(Some(Role::Admin), |maker| self.role(maker, team)))
    }

    fn revoke(&mut self, is_hit: impl Fn(&Jwt) -> bool) {
        self.jwts.iter_mut().for_each(|jwt| jwt.is_revoked |= is_hit(jwt));
    }

    /// Removes roles, and the invitations to them.
    fn remove(&mut self, is_hit: impl Fn(Name, Name) -> bool) {
        self.roles.retain(|&(name, team), _| !is_hit(name, team));
        self.invites
            .iter_mut()
            .for_each(|invite| invite.is_void |= is_hit(invite.offer.name, invite.offer.team));
    }

    fn is_new(&self, user: Name) -> bool {
        self.roles.keys().all(|(name, _)| *name != user)
    }

    fn grant(&mut self, offer: Offer) {
        if self.is_new(offer.name) {
            self.revoke(|jwt| jwt.name == offer.name);
        }
        self.roles.insert((offer.name, offer.team), offer.role);
    }
}

struct World {
    model: Model,
    ledger: Ledger,
    policy: AccessPolicy,
    key: Key,
    now: u64,
}

fn server() -> Subject {
    Subject::named(SERVER_PRINCIPAL)
}

impl World {
    fn new() -> World {
        let policy = AccessPolicy { acls: None, grants: AccessRecord::closed().into() };
        let key = Key::new(&[7; 32]).unwrap();
        let mut world = World { model: Model::default(), ledger: Ledger::new(), policy, key, now: 1000 };
        let invitation = User::first_admin().invitation(Default::default());
        let login = TokenChange::Redeem(Redemption {
            id: "first".to_owned(),
            invitation,
            is_repeated: false,
            key: None,
        });
        world.change(&server(), &login.at(world.now)).unwrap();
        world.add_jwt("first".to_owned(), "admin", None, None);
        world
    }

    /// Stores a draft as the master does. Each version passes through JSON, as on its way to the other servers.
    fn commit(&mut self, author: &Subject, mut draft: AccessRecord) -> Option<()> {
        draft.update_team_records(Timestamp::from_micros(self.now.cast_signed() * 1_000_000));
        let next = self.policy.grants.commit_at(draft, author, &[], 0).ok()?;
        self.policy.grants = AccessRecord::from_json(&next.to_json()).unwrap().into();
        Some(())
    }

    fn change(&mut self, author: &Subject, change: &AccessChange) -> Option<()> {
        self.policy.require_change(author, change).ok()?;
        let mut draft = AccessRecord::clone(&self.policy.grants);
        draft.apply(change).ok()?;
        self.commit(author, draft)
    }

    fn add_jwt(&mut self, id: String, name: Name, limit: Option<(Role, Name)>, maker: Option<usize>) {
        let text = self.key.sign(&self.policy.grants.tokens.get(&id).unwrap().claims(&id));
        self.model.jwts.push(Jwt { id, text, name, limit, maker, is_revoked: false });
    }

    fn authenticate(&self, jwt: usize) -> Option<Subject> {
        let text = &self.model.jwts[jwt].text;
        let signed = self.key.principal(text, 0.0).unwrap();
        let principal =
            self.policy.grants.admit_token(signed, &self.key.claims(text).unwrap(), self.now).ok()?;
        Some(Subject { name: principal.value, claimed: None, scope: principal.scope })
    }

    fn maker(&self, jwt: usize) -> Option<Maker> {
        self.policy.grants.maker(&self.authenticate(jwt)?, Some(self.model.jwts[jwt].id.clone()))
    }

    /// Anybody may try, so that only the check at the login protects the team.
    fn invite(&mut self, maker: usize, offer: Offer, given: Given) -> Option<()> {
        let path = Path::of(offer.team);
        let origin = self.policy.grants.origin(Some(self.maker(maker)?), &path, self.now);
        let role = (given != Given::Never).then_some(offer.role);
        let new = NewToken::user(User {
            name: offer.name.to_owned(),
            role,
            is_default_role: given == Given::ToNewName,
            path,
        });
        self.ledger.create_token(self.model.invites.len().to_string(), new, origin, 0, self.now).unwrap();
        self.model.invites.push(Invite { offer, given, maker, is_void: false, is_used: false });
        Some(())
    }

    /// The attempt is always the same, so a second login is a repeated request.
    fn log_in(&mut self, index: usize) -> Option<()> {
        let Invite { offer, given, maker, is_void, is_used } = *self.model.invites.get(index)?;
        let id = index.to_string();
        let CheckedLogin { invitation, is_repeated } =
            self.ledger.check_login(&id, "attempt", self.now).ok()?;
        let redemption = Redemption { id: id.clone(), invitation, is_repeated, key: None };
        self.change(&server(), &TokenChange::Redeem(redemption).at(self.now))?;
        self.ledger.login(&id, "attempt".to_owned(), self.now).unwrap();
        if !is_used {
            assert!(!is_void && self.model.role(maker, offer.team) == Some(Role::Admin), "a void invitation");
            self.model.invites[index].is_used = true;
            if given == Given::Always || given == Given::ToNewName && self.model.is_new(offer.name) {
                self.model.grant(offer);
            }
            self.add_jwt(id, offer.name, (maker != ADMIN).then_some((Role::Admin, offer.team)), None);
        }
        Some(())
    }

    fn create_ci_token(&mut self, by: usize, offer: Offer) -> Option<()> {
        let id = format!("ci{}", self.model.jwts.len());
        let grant =
            Grant { who: Who::Name(offer.name.to_owned()), role: offer.role, path: Path::of(offer.team) };
        let maker = self.maker(by);
        let create = TokenChange::Create {
            id: id.clone(),
            grant,
            until: self.now + 86_400,
            maker,
            key: self.key.id(),
        };
        self.change(&self.authenticate(by)?, &create.at(self.now))?;
        assert_eq!(self.model.role(by, offer.team), Some(Role::Admin));
        self.model.grant(offer);
        self.add_jwt(id, offer.name, Some((offer.role, offer.team)), Some(by));
        Some(())
    }

    fn create_or_delete_team(&mut self, team: Name) -> Option<()> {
        let name = team.to_owned();
        let change = if self.model.teams.remove(team) {
            self.model.remove(|_, at| at == team);
            self.model.revoke(|jwt| jwt.limit.is_some_and(|(_, at)| at == team));
            TeamChange::Delete { name }
        } else {
            self.model.teams.insert(team);
            TeamChange::Create(TeamSettings { name, ..TeamSettings::default() })
        };
        let mut draft = AccessRecord::clone(&self.policy.grants);
        draft.apply_team(&change, Timestamp::from_micros(self.now.cast_signed() * 1_000_000)).unwrap();
        self.commit(&server(), draft)
    }

    /// Returns the kind of the step, unless it was refused.
    fn step(&mut self, random: &mut SeededRng) -> Option<&'static str> {
        self.now += random.below(3);
        let mut pick = |count: usize| usize::try_from(random.below(count.max(1) as u64)).unwrap();
        let offer = Offer { name: USERS[pick(4)], role: ROLES[pick(4)], team: TEAMS[pick(2)] };
        let Offer { name, team, .. } = offer;
        let jwt = self.model.jwts.len().saturating_sub(1 + pick(6));
        let id = self.model.jwts[jwt].id.clone();
        let actor = if pick(3) == 0 { ADMIN } else { jwt };
        match pick(24) {
            0..=6 => self.log_in(self.model.invites.len().saturating_sub(1 + pick(5))).map(|()| "login"),
            kind if kind == 7 || !self.model.teams.contains(team) => {
                self.create_or_delete_team(team).map(|()| "team")
            }
            8..=12 => self.invite(actor, offer, Given::Always).map(|()| "invite"),
            13 | 14 => {
                self.invite(actor, offer, [Given::ToNewName, Given::Never][pick(2)]).map(|()| "invite again")
            }
            15..=18 => {
                self.create_ci_token(actor, Offer { name: ["ci", "cd"][pick(2)], ..offer }).map(|()| "ci")
            }
            19 => {
                self.change(
                    &self.authenticate(actor)?,
                    &TokenChange::RemoveUser { name: name.to_owned() }.at(self.now),
                )?;
                assert_eq!(actor, ADMIN);
                self.model.remove(|user, _| user == name);
                self.model.revoke(|jwt| jwt.name == name);
                Some("remove user")
            }
            20 if jwt != ADMIN => {
                self.model.jwts[jwt].is_revoked = true;
                self.change(&server(), &TokenChange::Revoke { id }.at(self.now)).map(|()| "revoke")
            }
            21 => {
                self.change(&server(), &TokenChange::Adopt { id, maker: self.maker(ADMIN) }.at(self.now))?;
                self.model.jwts[jwt].maker = Some(ADMIN);
                Some("adopt")
            }
            _ => {
                let remove = BTreeSet::from([name.to_owned()]);
                let change = AccessChange::Team { name: team.to_owned(), add: BTreeSet::new(), remove };
                self.change(&self.authenticate(actor)?, &change)?;
                assert_eq!(self.model.role(actor, team), Some(Role::Admin));
                self.model.remove(|user, at| (user, at) == (name, team));
                Some("remove member")
            }
        }
    }

    fn check(&self) {
        let actions = [
            (Role::Admin, Action::ChangeGrants),
            (Role::Edit, Action::EditApp),
            (Role::View, Action::ViewApp),
        ];
        for (index, jwt) in self.model.jwts.iter().enumerate() {
            let subject = self.authenticate(index).unwrap_or_default();
            for team in [TEAMS[0], TEAMS[1], "/"] {
                let app = Object::at(Path::of(&format!("{team}/web")));
                let best = actions.iter().find(|(_, action)| self.policy.may(&subject, *action, &app));
                assert_eq!(best.map(|(role, _)| *role), self.model.role(index, team), "{} in {team}", jwt.id);
            }
        }
    }
}

#[test]
fn every_token_has_exactly_the_rights_of_the_model() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seeds =
        number("SIM_SEED").map_or(0..number("SIM_SEEDS").unwrap_or(DEFAULT_SEEDS), |seed| seed..seed + 1);
    let mut kinds = BTreeSet::new();
    for seed in seeds.clone() {
        println!("SIM_SEED={seed}");
        let mut world = World::new();
        let mut random = SeededRng::new(seed);
        for _ in 0..STEPS {
            kinds.extend(world.step(&mut random));
            world.check();
        }
    }
    assert!(kinds.len() == 9 || seeds.count() == 1, "only these steps have ever succeeded: {kinds:?}");
}

//! Checks docs/reference/limits.md against the product's constants, the defaults of flags, and the kinds of problems.

use std::fs;

use integration::OrFail;
use integration::docs::repository;

use crate::docs::fail_if_any;

/// The limit in the first column, a source file, and its constants whose values the second column has.
const CONSTANTS: &str = "
login | lib/security/src/access/tokens/change.rs LOGIN_LIFETIME
host certificate | services/cluster/src/lib.rs CERTIFICATE_LIFETIME
certificate of the CA | lib/authority/src/certificates.rs AUTHORITY_LIFETIME
grants, teams and policies | lib/security/src/access/record.rs MAX_RECORD
grants and members per team | lib/security/src/access/delegation.rs MAX_TEAM_BYTES
logins, CI tokens and revoked names | lib/security/src/access/tokens/room.rs MAX_BYTES
logins and CI tokens per team | lib/security/src/access/tokens/room.rs MAX_TEAM_BYTES
join tokens and invitations | services/cluster/src/logic/tokens.rs MAX_TOKENS
join tokens and invitations | services/cluster/src/service/token_api.rs MAX_TEAM_INVITATIONS
revoked keys of agents | services/cluster/src/logic/ledger.rs MIN_KEPT_REVOCATIONS
console sessions | lib/security/src/browser_sessions.rs MAX_SESSIONS
apps, pods and groups per team | frameworks/scheduling/src/teams.rs MAX_TEAM_DEFINITIONS MAX_TEAM_INSTANCES MAX_TEAM_BYTES
jobs per team | frameworks/scheduling/src/teams.rs MAX_TEAM_DEFINITIONS MAX_TEAM_BYTES
one job of a team | frameworks/chronos/src/api/admission.rs MAX_OWNERS MAX_REQUESTED_RUNS MAX_RUN_ARGUMENTS
frameworks per team, including each `tepui run` | master/src/logic/team_limits.rs MAX_FRAMEWORKS
stacks below a top-level path | master/src/logic/stacks.rs MAX_NESTED_STACKS
quota and weights of all roles | master/src/logic/roles/validate.rs MAX_TABLE_BYTES
secrets | master/src/logic/secrets/mod.rs MAX_SECRETS MAX_TOTAL_BYTES
secrets per team | master/src/logic/secrets/mod.rs MAX_TEAM_SECRETS MAX_TEAM_BYTES
size of a secret | lib/model/src/secrets/mod.rs MAX_SECRET_BYTES
size of a secret | master/src/logic/secrets/resolve.rs MAX_LAUNCH_BYTES
pushed images of a top-level path | services/image_registry/src/uploads.rs DEFAULT_QUOTA
pushed images of a top-level path | services/image_registry/src/manifests.rs MAX_IMAGES
disk of a server's pushed images | services/image_registry/src/blobs.rs MIN_FREE_BYTES
versions of an app | frameworks/marathon/src/logic/state.rs MAX_VERSIONS
applies of a stack | lib/model/src/stacks.rs MAX_HISTORY
releases of a stack | lib/model/src/stacks.rs MAX_HISTORY
releases of a stack | master/src/logic/releases/mod.rs MAX_RELEASE_BYTES
releases of all stacks | master/src/logic/releases/room.rs MAX_TOTAL_BYTES MAX_PATH_BYTES
overlay networks | master/src/logic/networks/settings.rs MAX_NETWORKS
addresses of an overlay network | master/src/logic/networks/addresses.rs BLOCK_SIZE
claims per team | master/src/logic/claims/table.rs MAX_PER_TEAM
claims per team | lib/routing/src/claims/requested.rs MAX_PER_APP
ingress routes per team | services/gateway/src/ingress/routes/builder.rs MAX_TEAM_ROUTES
ingress labels of an app | lib/routing/src/labels/limits.rs MAX_LABEL_BYTES MAX_ROUTERS MAX_ROUTES MAX_ROUTE_BYTES
password hash of a route | lib/routing/src/labels/basic_auth.rs MAX_BCRYPT_COST MAX_ROUNDS
pattern of a redirect | lib/routing/src/labels/redirect.rs MAX_PATTERN_BYTES MAX_GROUPS MAX_PATTERN_SIZE
redirects, logins and CORS middlewares of a router | lib/routing/src/labels/traefik_middlewares.rs MAX_MIDDLEWARES
responses that an ingress compresses at a time | services/gateway/src/ingress/compression.rs MAX_STREAMS
ACME certificates | services/cluster/src/logic/acme.rs MAX_FILES
named volumes of a top-level path on an agent | lib/model/src/named_volumes.rs MAX_VOLUMES_PER_AGENT
reservations and persistent volumes on an agent | master/src/logic/operations/validate.rs MAX_CHECKPOINTED
reservations and persistent volumes on an agent | master/src/logic/team_limits.rs MAX_RESERVATIONS
backup schedules per team | master/src/logic/volumes/protection.rs MAX_TEAM_RECORDS
manual backups of a team's volume | lib/model/src/volumes/backups.rs MAX_TEAM_BACKUPS
size of a backup of the cluster | clients/commands/src/backup/archive.rs MAX_CONTENT
hosts | services/cluster/src/logic/ledger.rs MAX_HOSTS
hosts | services/cluster/src/logic/hosts.rs MAX_SERVERS
";
const DAY: u64 = 86_400;
const UNITS: [(&str, u64); 5] =
    [("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30), ("days", DAY), ("years", 365 * DAY)];

struct Row {
    limit: String,
    value: String,
    problems: String,
}

fn read(name: &str) -> String {
    fs::read_to_string(repository().join(name)).or_fail(name)
}

fn rows() -> Vec<Row> {
    let page = read("docs/reference/limits.md");
    let rows = page.lines().filter(|line| line.starts_with("| ")).map(|line| {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        Row { limit: cells[1].to_owned(), value: cells[2].to_owned(), problems: cells[4].to_owned() }
    });
    rows.collect()
}

/// The value of a constant that is a product of numbers, or a shift.
fn constant(source: &str, name: &str) -> Option<u64> {
    let (_, rest) = source.split_once(&format!("const {name}: "))?;
    let (_, expression) = rest.split_once(';')?.0.split_once(" = ")?;
    let (product, shift) = expression.split_once(" << ").unwrap_or((expression, "0"));
    let factor = |text: &str| if text == "DAY" { Some(DAY) } else { text.replace('_', "").parse().ok() };
    Some(product.split(" * ").map(factor).product::<Option<u64>>()? << shift.parse::<u32>().ok()?)
}

/// The numbers in a text, multiplied by their units.
fn numbers(text: &str) -> Vec<u64> {
    let text = text.replace([',', ';'], "");
    let words: Vec<&str> = text.split(' ').collect();
    let numbers = words.iter().enumerate().filter_map(|(index, word)| {
        let unit = UNITS.iter().find(|(name, _)| words.get(index + 1) == Some(name));
        Some(word.parse::<u64>().ok()? * unit.map_or(1, |(_, size)| *size))
    });
    numbers.collect()
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

#[test]
fn values_are_those_of_the_constants() {
    let rows = rows();
    let mut wrong = Vec::new();
    for (limit, constants) in CONSTANTS.lines().filter_map(|line| line.split_once(" | ")) {
        let row = rows.iter().find(|row| row.limit == limit).or_fail(limit);
        let (file, names) = constants.split_once(' ').or_fail(constants);
        for name in names.split(' ') {
            let value = constant(&read(file), name).or_fail(format!("{name} in {file}"));
            if !numbers(&row.value).contains(&value) {
                wrong.push(format!("{limit}: {name} is {value}, but the page says {}", row.value));
            }
        }
    }
    fail_if_any("outdated limits", &wrong);
}

#[test]
fn defaults_of_flags_and_kinds_of_problems_exist() {
    let commands = read("docs/reference/commands.md");
    let kinds = read("docs/reference/problems.md");
    let mut wrong = Vec::new();
    for row in rows() {
        for (flag, default) in code_spans(&row.value).filter_map(|code| code.split_once('=')) {
            let mut lines = commands.lines().filter(|line| line.starts_with(&format!("| `{flag} ")));
            if !lines.any(|line| line.contains(&format!("[default: {default}]"))) {
                wrong.push(format!("{}: the default of {flag} is not {default}", row.limit));
            }
        }
        for kind in code_spans(&row.problems).filter(|kind| !kinds.contains(&format!("`{kind}`"))) {
            wrong.push(format!("{}: {kind} is not a kind of problem", row.limit));
        }
    }
    fail_if_any("outdated limits", &wrong);
}

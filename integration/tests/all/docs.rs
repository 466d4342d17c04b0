//! Tests the documentation: its commands run and show the documented output; its flags, files and messages
//! exist.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use integration::cluster::binary;
use integration::docs::{Block, Page, repository, run};
use integration::process::pdeathsig_command;
use integration::{OrFail, needs};

use crate::manual::{pages_in, product_sources, written_pages};

/// The page that starts an agent with user namespaces. Its test needs more from the host than the others.
const ISOLATION_PAGE: &str = "integration/transcripts/isolation.md";
const SIGNATURES_PAGE: &str = "docs/security/image-signatures.md";
const BACKUPS_GUIDE: &str = "docs/guides/backups.md";
const TEAM_GUIDE: &str = "docs/guides/team.md";
const EVERYDAY_GUIDE: &str = "docs/guides/everyday.md";
const DOCKER_GUIDE: &str = "docs/guides/from-docker.md";

#[track_caller]
fn run_page(page: &str) {
    needs!("docker-registry", "skopeo", "umoci", "ip", "curl", "jq", "openssl", "dig", "python3", "promtool");
    run(page);
}

/// Makes a test for each page that contains commands.
macro_rules! pages {
    ($($name:ident: $page:literal,)*) => {
        $(
            #[test]
            #[ignore = "needs root"]
            fn $name() {
                run_page($page);
            }
        )*
        /// The pages whose commands are run.
        const PAGES: &[&str] =
            &[ISOLATION_PAGE, SIGNATURES_PAGE, BACKUPS_GUIDE, TEAM_GUIDE, EVERYDAY_GUIDE, DOCKER_GUIDE, $($page),*];
    };
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn isolation() {
    run_page(ISOLATION_PAGE);
}

mod system {
    #[test]
    #[ignore = "needs root"]
    fn image_signatures() {
        super::run_page(super::SIGNATURES_PAGE);
    }

    #[test]
    #[ignore = "needs root, rclone"]
    fn backups_guide() {
        integration::needs!("restic");
        super::run_page(super::BACKUPS_GUIDE);
    }

    #[test]
    #[ignore = "needs root, idmapped mounts"]
    fn team_guide() {
        integration::needs!("buildah");
        super::run_page(super::TEAM_GUIDE);
    }

    #[test]
    #[ignore = "needs root, idmapped mounts"]
    fn everyday_guide() {
        integration::needs!("buildah");
        super::run_page(super::EVERYDAY_GUIDE);
    }

    #[test]
    #[ignore = "needs root, Docker"]
    fn docker_guide() {
        integration::needs!("iptables");
        super::run_page(super::DOCKER_GUIDE);
    }
}

pages! {
    readme: "README.md",
    quick_start: "docs/start/quick-start.md",
    install: "docs/start/install.md",
    web_app_guide: "docs/guides/web-app.md",
    stacks: "docs/workloads/stacks.md",
    compose: "docs/workloads/compose.md",
    builds: "docs/workloads/builds.md",
    apps: "docs/workloads/apps.md",
    jobs: "docs/workloads/jobs.md",
    tasks: "docs/workloads/tasks.md",
    logs: "docs/workloads/logs.md",
    volumes: "docs/workloads/volumes.md",
    secrets: "docs/workloads/secrets.md",
    images: "docs/workloads/images.md",
    gpus: "docs/workloads/gpus.md",
    ingress: "docs/networking/ingress.md",
    service_discovery: "docs/networking/service-discovery.md",
    networks: "docs/networking/networks.md",
    hosts: "docs/operations/hosts.md",
    backup: "docs/operations/backup.md",
    recovery: "docs/operations/recovery.md",
    console: "docs/operations/console.md",
    monitoring: "docs/operations/monitoring.md",
    users: "docs/security/users.md",
    keys: "docs/security/keys.md",
    container_isolation: "docs/security/isolation.md",
    teams: "docs/security/teams.md",
    audit: "docs/security/audit.md",
    migration: "docs/mesos/migration.md",
    compatibility: "docs/mesos/compatibility.md",
    components: "docs/mesos/components.md",
    security: "docs/mesos/security.md",
    zookeeper: "docs/mesos/zookeeper.md",
    cluster_by_hand: "docs/mesos/walkthrough.md",
    marathon: "docs/mesos/marathon.md",
    roles: "docs/mesos/roles.md",
    schedulers: "docs/mesos/schedulers.md",
    ci: "integration/transcripts/ci-token.md",
    app_lifecycle: "integration/transcripts/app-lifecycle.md",
    paths_in_a_team: "integration/transcripts/paths-in-a-team.md",
    missing_inputs: "integration/transcripts/missing-inputs.md",
    one_shot_services: "integration/transcripts/one-shot-services.md",
    run_options: "integration/transcripts/run-options.md",
    image_store: "integration/transcripts/image-store.md",
    error_messages: "integration/transcripts/error-messages.md",
    maintenance: "integration/transcripts/maintenance.md",
    tls_and_tokens: "integration/transcripts/tls-and-tokens.md",
    permissions: "integration/transcripts/permissions.md",
    executors: "integration/transcripts/executors.md",
    reservations: "integration/transcripts/reservations.md",
    registry_backup: "integration/transcripts/registry-backup.md",
    dev_services: "integration/transcripts/dev-services.md",
    mesos_agent_host: "integration/transcripts/mesos-agent-host.md",
    separate_daemons: "integration/transcripts/separate-daemons.md",
}

/// Other documents that are checked.
const OTHERS: &[&str] = &["README.md", "ARCHITECTURE.md", "BENCHMARKS.md", "CHANGELOG.md"];

/// The commands that have flags.
pub(crate) const COMMANDS: &[&str] = &[
    "server",
    "master",
    "agent",
    "dev",
    "marathon import",
    "marathon",
    "dns",
    "gateway",
    "ensemble status",
    "ensemble backup",
    "ensemble restore",
    "ensemble replace",
    "ensemble",
    "ca token",
    "ca join",
    "ca renew",
    "ca list",
    "ca remove",
    "ca",
    "chronos",
    "run",
    "ps",
    "logs",
    "exec",
    "port-forward",
    "stop",
    "backup",
    "restore",
    "recover",
    "adopt",
    "completion",
    "schema",
    "apply",
    "diff",
    "rollback",
    "delete",
    "compose up",
    "compose create",
    "compose down",
    "compose ps",
    "compose logs",
    "compose exec",
    "compose run",
    "compose restart",
    "compose stop",
    "compose start",
    "compose kill",
    "compose cp",
    "compose top",
    "compose port",
    "compose pull",
    "compose build",
    "compose push",
    "compose scale",
    "compose images",
    "compose events",
    "compose list",
    "compose history",
    "compose rollback",
    "compose backup",
    "compose restore",
    "compose config",
    "compose rm",
    "compose wait",
    "compose stats",
    "compose version",
    "secret set",
    "secret list",
    "secret delete",
    "network list",
    "network create",
    "network show",
    "network delete",
    "network explain",
    "claim list",
    "claim share",
    "claim release",
    "audit",
    "reservation list",
    "reservation release",
    "volume list",
    "volume create",
    "volume delete",
    "volume restore",
    "volume purge",
    "volume forget",
    "volume export",
    "volume import",
    "volume move",
    "volume backup",
    "volume backups",
    "volume schedule",
    "volume target",
    "volume quota",
    "app list",
    "app create",
    "app show",
    "app scale",
    "app restart",
    "app update",
    "app history",
    "app rollback",
    "app wipe",
    "app delete",
    "app logs",
    "app explain",
    "migrate check",
    "migrate move",
    "migrate back",
    "job list",
    "job create",
    "job show",
    "job run",
    "job logs",
    "job history",
    "job delete",
    "task list",
    "task logs",
    "task exec",
    "task attach",
    "task cp",
    "task top",
    "task stop",
    "task kill",
    "agents list",
    "agents drain",
    "agents deactivate",
    "agents reactivate",
    "agents remove",
    "status",
    "frameworks list",
    "login",
    "context list",
    "context use",
    "context delete",
    "context token",
    "token create",
    "token list",
    "token revoke",
    "token adopt",
    "token keep",
    "user list",
    "user remove",
    "key list",
    "key rotate",
    "key finish",
    "servers list",
    "servers remove",
    "role list",
    "quota list",
    "quota set",
    "quota delete",
    "explain",
    "image pull",
    "image push",
    "image tags",
    "image login",
    "image logout",
    "image list",
    "image show",
    "image history",
    "image delete",
    "image pin",
    "image unpin",
    "image prune",
    "image quota",
    "image verify",
    "registry export",
    "registry import",
    "registry reset-access",
    "access list",
    "access grant",
    "access revoke",
    "access check",
    "access team",
    "access token",
    "team list",
    "team create",
    "team show",
    "team update",
    "team delete",
    "policy list",
    "policy set",
    "policy delete",
    "uninstall",
];

fn documents() -> Vec<Page> {
    OTHERS.iter().map(|name| Page::read(&repository().join(name))).chain(written_pages()).collect()
}

/// The texts in backquotes outside of code blocks, with their line numbers.
fn inline_code(page: &Page) -> Vec<(usize, &str)> {
    let mut open = false;
    let mut found = Vec::new();
    for (number, line) in (1..).zip(page.text.lines()) {
        if line.starts_with("```") {
            open = !open;
        } else if !open {
            found.extend(line.split('`').skip(1).step_by(2).map(|code| (number, code)));
        }
    }
    found
}

pub(crate) fn fail_if_any(what: &str, wrong: &[String]) {
    assert!(wrong.is_empty(), "{what}:\n  {}", wrong.join("\n  "));
}

#[test]
fn exactly_the_pages_with_commands_are_run() {
    let mut pages = documents();
    pages.extend(pages_in("integration/transcripts"));
    let is_included = |page: &Page| {
        let name = page.name.trim_start_matches("integration/transcripts/").trim_end_matches(".md");
        pages.iter().any(|other| other.text.contains(&format!("<!-- transcript: {name} -->")))
    };
    let runnable = pages.iter().filter(|page| page.blocks.iter().any(Block::runs) && !is_included(page));
    let names: BTreeSet<&str> = runnable.map(|page| page.name.as_str()).collect();
    assert_eq!(names, PAGES.iter().copied().collect());
}

#[test]
fn skipped_examples_are_few_and_have_a_reason() {
    let pages = documents();
    let blocks = pages.iter().flat_map(|page| page.blocks.iter().map(move |block| (page, block)));
    let left_out: Vec<_> = blocks.filter(|(_, block)| !block.runs()).collect();
    for (page, block) in &left_out {
        assert!(block.reason.is_some(), "{}:{} has no reason", page.name, block.line);
    }
    assert!(left_out.len() <= 3, "{} blocks can't run", left_out.len());
    let steps: usize = pages.iter().flat_map(|page| &page.blocks).map(|block| block.steps.len()).sum();
    assert!(steps > 100, "only {steps} commands were found");
}

#[test]
fn test_only_steps_are_hidden_from_readers() {
    let mut wrong = Vec::new();
    for page in documents() {
        for step in page.blocks.iter().filter(|block| !block.is_hidden).flat_map(|block| &block.steps) {
            if ["grep -c", "grep -q", "; wait", "$(jobs -p)"].iter().any(|text| step.command.contains(text)) {
                wrong.push(format!("{}:{}: {}", page.name, step.line, step.command));
            }
        }
    }
    fail_if_any("steps that belong between `<!-- test` and `-->`", &wrong);
}

/// Cache of the flags that each command has.
#[derive(Default)]
struct FlagCache {
    /// The flags in the help of each command.
    listed: BTreeMap<&'static str, BTreeSet<String>>,
    /// Other flags that were tried, and whether the command accepts them.
    tried: BTreeMap<(&'static str, String), bool>,
}

impl FlagCache {
    /// Whether the help of a command lists a flag.
    fn lists(&mut self, command: &'static str, flag: &str) -> bool {
        let listed = self.listed.entry(command).or_insert_with(|| listed_flags(command));
        listed.contains(flag)
    }

    /// Whether a command has a flag, either listed in its help or accepted with a warning.
    fn has(&mut self, command: &'static str, flag: &str) -> bool {
        if ["help", "version"].contains(&flag) || self.lists(command, flag) {
            return true;
        }
        *self.tried.entry((command, flag.to_owned())).or_insert_with(|| {
            let value = if flag.starts_with("no") { "" } else { "=1" };
            // An invalid command line is reported before the help is shown.
            help(command, &[format!("--{flag}{value}")]).is_some()
        })
    }

    /// Whether any command has a flag. The lists are searched first, since trying a flag takes a process.
    fn any_command_has(&mut self, flag: &str) -> bool {
        COMMANDS.iter().any(|command| self.lists(command, flag))
            || COMMANDS.iter().any(|command| self.has(command, flag))
    }
}

/// The flags in the help of a command.
pub(crate) fn listed_flags(command: &str) -> BTreeSet<String> {
    let help = help(command, &[]).or_fail(format!("the help of {command}"));
    // Flags are indented less than their descriptions; some follow their short forms.
    let rows = help.lines().filter(|line| line.get(..7).is_some_and(|start| start.contains('-')));
    rows.filter_map(|row| flags_in(&row[row.find("--")?..]).into_iter().next()).collect()
}

/// The help of a command that is run with these flags, if it accepts them.
pub(crate) fn help(command: &str, flags: &[String]) -> Option<String> {
    let mut tepui = pdeathsig_command(binary());
    let output = tepui.args(command.split(' ')).args(flags).arg("--help").output().or_fail("starting tepui");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The names of flags in a text.
fn flags_in(text: &str) -> Vec<String> {
    let words = text.split(|c: char| c.is_whitespace() || "|/,(".contains(c));
    let named = words.filter_map(|word| word.strip_prefix("--"));
    let name =
        |word: &str| word.chars().take_while(|c| c.is_ascii_alphanumeric() || "_-.".contains(*c)).collect();
    named.map(name).filter(|name: &String| !name.is_empty()).collect()
}

/// The `tepui` commands in a shell line: the command's name and its arguments, without those of the task.
fn calls_in(line: &str) -> Vec<(&'static str, String)> {
    let mut calls = Vec::new();
    for part in line.split(['|', ';', '&', '(']) {
        let words: Vec<&str> = part.split_whitespace().collect();
        let Some(at) = words.iter().position(|word| *word == "tepui") else { continue };
        let words: Vec<&str> = words[at + 1..].iter().copied().take_while(|word| *word != "--").collect();
        let rest = words.join(" ");
        let command = COMMANDS.iter().find(|name| rest == **name || rest.starts_with(&format!("{name} ")));
        calls.extend(command.map(|name| (*name, rest[name.len()..].to_owned())));
    }
    calls
}

#[test]
fn flags_in_the_documents_exist() {
    let (mut cache, mut wrong, mut seen) = (FlagCache::default(), Vec::new(), BTreeSet::new());
    for page in documents() {
        let steps = page.blocks.iter().flat_map(|block| &block.steps);
        let typed = steps.map(|step| (step.line, step.command.as_str()));
        for (number, code) in typed.chain(inline_code(&page)) {
            for (command, rest) in calls_in(code) {
                for flag in flags_in(&rest).into_iter().filter(|flag| !cache.has(command, flag)) {
                    wrong.push(format!("{}:{number}: tepui {command} has no --{flag}", page.name));
                }
            }
        }
        let named = inline_code(&page).into_iter().filter(|(_, code)| code.starts_with("--"));
        let variables = page.text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let variables = variables.filter_map(|word| word.strip_prefix("TEPUI_")).map(str::to_lowercase);
        // Labels of apps, tasks and frameworks have the same prefix, and so have the variables of hooks.
        let labels = [
            "deployment_",
            "moves_tasks",
            "pin_images",
            "port_variables",
            "post_start_",
            "pull_first",
            "restart_window",
            "service_ports",
            "stand_in",
            "update_",
        ];
        let variables = variables.filter(|name| !labels.iter().any(|label| name.starts_with(label)));
        // A CI token has no flag, which other users of the host could see.
        let variables = variables.filter(|name| name != "token");
        // The prefix alone, and the examples of names that a daemon refuses.
        let variables =
            variables.filter(|name| !["", "ingres_address", "visitors_address"].contains(&name.as_str()));
        for flag in named.flat_map(|(_, code)| flags_in(code)).chain(variables) {
            // The variable of `--chronos.slack_url` has an underscore for the dot.
            if !cache.any_command_has(&flag) && !cache.has("server", &flag.replacen('_', ".", 1)) {
                wrong.push(format!("{}: there is no --{flag}", page.name));
            }
            seen.insert(flag);
        }
    }
    fail_if_any("flags that don't exist", &wrong);
    assert!(seen.len() > 40, "only {} flags were found", seen.len());
}

#[test]
fn files_and_make_targets_in_the_documents_exist() {
    let root = repository();
    let makefile = fs::read_to_string(root.join("Makefile")).unwrap();
    let mut wrong = Vec::new();
    for page in documents() {
        for (number, code) in inline_code(&page) {
            if let Some(target) = code.strip_prefix("make ").and_then(|rest| rest.split(' ').next())
                && !makefile.contains(&format!("\n{target}:"))
            {
                wrong.push(format!("{}:{number}: the Makefile has no target {target}", page.name));
            }
            let first = code.split('/').next().unwrap_or_default();
            let path = code.split(' ').next().unwrap_or_default();
            let ours =
                code.contains('/') && !["", ".", "target"].contains(&first) && root.join(first).is_dir();
            if ours && !root.join(path).exists() {
                wrong.push(format!("{}:{number}: there is no {path}", page.name));
            }
        }
    }
    fail_if_any("what is not there", &wrong);
}

#[test]
fn messages_in_the_documents_exist() {
    let sources: String = product_sources().into_iter().map(|(_, text)| text).collect();
    let mut wrong = Vec::new();
    let mut count = 0;
    for page in documents() {
        let mut lines = page.text.lines();
        while lines.any(|line| line.starts_with("| Message |")) {
            let rows = lines.by_ref().skip(1).take_while(|line| line.starts_with('|'));
            let messages = rows.filter_map(|row| row.split('|').nth(1));
            for message in messages.flat_map(|cell| cell.split('`').skip(1).step_by(2)) {
                count += 1;
                for part in message.split("...").map(str::trim).filter(|part| part.len() > 3) {
                    if !sources.contains(part) {
                        wrong.push(format!("{}: the product never prints {part:?}", page.name));
                    }
                }
            }
        }
    }
    fail_if_any("messages that nothing prints", &wrong);
    assert!(count >= 10, "only {count} messages were found");
}

//! What the help of a command begins with: examples, and the flags that most users need.

pub(super) struct Lead {
    /// The command without `tepui`, such as `app create`.
    pub command: &'static str,
    /// The common flags in their order, separated by spaces. Empty if the command has few flags.
    pub flags: &'static str,
    pub examples: &'static [&'static str],
}

const fn lead(command: &'static str, flags: &'static str, examples: &'static [&'static str]) -> Lead {
    Lead { command, flags, examples }
}

pub(super) const LEADS: &[Lead] = &[
    lead("apply", "file project_name dry_run rollback prune pull timeout", &["tepui apply -f shop/"]),
    lead("diff", "file project_name profile env_file prune pull", &["tepui diff -f shop/"]),
    lead("rollback", "", &["tepui rollback -p shop"]),
    lead("delete", "", &["tepui delete -f shop/"]),
    lead("compose", "", &["tepui compose up -d", "tepui compose -f shop/compose.yaml logs -f web"]),
    lead(
        "compose up",
        "detach wait build pull remove_orphans force_recreate no_deps scale dry_run",
        &["tepui compose up -d --build"],
    ),
    lead(
        "compose run",
        "env user workdir entrypoint volume no_deps no_tty detach build",
        &["tepui compose run web ./manage.py migrate"],
    ),
    lead(
        "compose create",
        "build pull remove_orphans force_recreate scale",
        &["tepui compose create --build"],
    ),
    lead("compose logs", "follow tail since grep timestamps", &["tepui compose logs -f web"]),
    lead("compose cp", "", &["tepui compose cp db:/tmp/dump.sql ."]),
    lead("compose kill", "", &["tepui compose kill -s HUP proxy"]),
    lead("compose port", "", &["tepui compose port web 80"]),
    lead("status", "", &["tepui status --strict"]),
    lead(
        "run",
        "interactive tty detach name env volume publish cpus mem user entrypoint",
        &[
            "tepui run alpine echo hello     # the image's entrypoint, or else echo, as with Docker",
            "tepui run -it alpine sh         # a shell in a container",
            "tepui run -d -p 9000:80 nginx   # a server in the background; `tepui stop nginx` stops it",
            "tepui run -- echo hello         # a program of the agent's host",
        ],
    ),
    lead("task list", "", &["tepui ps --all"]),
    lead("task logs", "follow tail since grep timestamps", &["tepui logs --grep=error --since=10m web"]),
    lead("task exec", "", &["tepui exec -it web sh"]),
    lead(
        "task cp",
        "",
        &[
            "tepui cp web:/var/log/web.log .",
            "tepui cp site web:/srv       # makes /srv/site",
            "tepui cp site/. web:/srv     # puts the files of site into /srv",
            "tepui cp web:/etc/hosts - | less",
            "date | tepui cp - web:stamp",
        ],
    ),
    lead("port-forward", "", &["tepui port-forward shop/db 15432:5432"]),
    lead(
        "app create",
        "id image command instances cpus mem env expose volume health_path",
        &[
            "tepui app create --id=web --image=busybox --command='exec httpd -f -p $PORT' --expose=web.example",
        ],
    ),
    lead(
        "app update",
        "image instances cpus mem env expose dry_run",
        &["tepui app update web --image=web:2"],
    ),
    lead("app rollback", "", &["tepui app rollback web"]),
    lead("app logs", "follow tail since grep timestamps", &["tepui app logs --since=10m web"]),
    lead(
        "job create",
        "name schedule image command cpus mem env volume",
        &["tepui job create --name=nightly --schedule='30 2 * * *' --image=busybox --command='echo done'"],
    ),
    lead("job logs", "follow tail since grep timestamps", &["tepui job logs nightly"]),
    lead("secret set", "", &["openssl rand -hex 16 | tepui secret set /shop/db-password"]),
    lead("volume restore", "", &["tepui volume restore /shop/data --as=/shop/data-copy"]),
    lead("image login", "", &["tepui image login ghcr.io --path=/shop"]),
    lead("image pull", "agents pull_secret force", &["tepui image pull --agents=all busybox"]),
    lead("network create", "", &["tepui network create vnet1 --subnet=10.0.0.0/24"]),
    lead("network explain", "", &["tepui network explain web db.marathon.mesos:5432"]),
    lead("dev", "work_dir agents resources insecure_registries", &["tepui dev --agents=2"]),
    lead(
        "server",
        "join install agent work_dir ip tls_names public_gateway notify_url",
        &["tepui server --agent --install", "tepui server --join=TOKEN --install"],
    ),
    lead(
        "agent",
        "join install master work_dir ip resources attributes insecure_registries",
        &["tepui agent --join=TOKEN --install"],
    ),
    lead("restore", "", &["tepui restore cluster.backup --passphrase_file=cluster.pass --dry_run"]),
    lead("login", "", &["tepui login --join=TOKEN"]),
    lead(
        "token create",
        "",
        &[
            "tepui token create agent --valid=1hrs",
            "tepui token create user --name=anna --role=edit --path=/shop",
            "tepui token create ci --name=shop-ci --role=edit --path=/shop",
        ],
    ),
    lead("team create", "", &["tepui team create shop --members=anna,ben --quota=cpus:4,mem:8GiB"]),
    lead("team update", "", &["tepui team update shop --add=carl --quota=cpus:8"]),
    lead(
        "access grant",
        "",
        &["tepui access grant anna edit /shop", "tepui access grant team:bank view /bank --members=ben,carl"],
    ),
    lead("access revoke", "", &["tepui access revoke anna /shop"]),
    lead(
        "access check",
        "",
        &[
            "tepui access check anna edit /shop/web",
            "tepui access check marathon run_tasks /shop --object=root",
        ],
    ),
    lead("access team", "", &["tepui access team shop anna ben", "tepui access grant team:shop edit /shop"]),
    lead("access token", "", &["tepui access token ci edit /shop --valid=30days >ci.token"]),
    lead("policy set", "", &["tepui policy set /shop/monitoring --allow=host-network"]),
    lead("audit", "", &["tepui audit --user=carl --path=/shop"]),
    lead("migrate check", "", &["tepui migrate check --old_marathon=http://old.example:8080 /shop"]),
    lead(
        "migrate move",
        "old_marathon old_chronos old_master stop_first timeout",
        &["tepui migrate move --old_marathon=http://old.example:8080 /shop/web"],
    ),
    lead("migrate back", "", &["tepui migrate back --old_marathon=http://old.example:8080 /shop/web"]),
    lead("quota set", "", &["tepui quota set web --guarantee=cpus:4,mem:8GiB --limit=cpus:16,mem:32GiB"]),
    lead(
        "completion",
        "",
        &[
            "source <(tepui completion bash)",
            "source <(tepui completion zsh)",
            "tepui completion fish | source",
        ],
    ),
    lead("schema", "", &["tepui schema app >app.schema.json"]),
    lead(
        "master",
        "work_dir zk ip port hostname cluster",
        &["tepui master --work_dir=/var/lib/tepui/master"],
    ),
    lead(
        "marathon",
        "master work_dir zk http_address http_port http_credentials",
        &["tepui marathon --master=127.0.0.1:5050 --work_dir=/var/lib/tepui/marathon"],
    ),
    lead(
        "chronos",
        "master work_dir zk http_address http_port http_credentials",
        &["tepui chronos --master=127.0.0.1:5050 --work_dir=/var/lib/tepui/chronos"],
    ),
    lead(
        "dns",
        "master config listener port domain resolvers",
        &["tepui dns --master=127.0.0.1:5050 --port=8053"],
    ),
    lead(
        "gateway",
        "master marathon http_port ingress_http_port ingress_https_port certificates acme_email",
        &["tepui gateway --marathon=127.0.0.1:8080 --ingress_http_port=80"],
    ),
    lead("ensemble", "servers id data_dir", &["tepui ensemble --servers=m1,m2,m3"]),
];

//! The stack `shop`: PostgreSQL with its data on one volume and its write-ahead log on another, under steady writes.

use std::ops::RangeInclusive;

use integration::{CommandOutput, OrFail, TestCommand, eventually};
use serde_json::{Value, json};

use super::cluster::Cluster;

pub const DATA: &str = "/shop/data";
const WAL: &str = "/shop/wal";
const WAL_DIRECTORY: &str = "/var/lib/postgresql/wal";
pub const EXEC: &str = "tepui exec /shop/db";
const TABLES: &str = "create table orders (id serial); create table marks (mark text)";
const LOAD: &str = "insert into orders default values; select pg_sleep(0.1);";
/// The number of orders, or -1 if one is missing or doubled.
const ORDERS: &str = "select case when count(*) = coalesce(max(id), 0) and count(*) = count(distinct id) \
     then count(*) else -1 end from orders";

/// The database in the cluster of a context.
#[derive(Clone, Copy)]
pub struct Database<'a> {
    pub cluster: &'a Cluster,
    pub context: &'a str,
}

impl<'a> Database<'a> {
    pub fn of_production(cluster: &'a Cluster) -> Database<'a> {
        Database { cluster, context: "default" }
    }

    fn command(self, sql: &str) -> String {
        format!("TEPUI_CONTEXT={} {EXEC} psql -U postgres -Atc \"{sql}\"", self.context)
    }

    #[track_caller]
    fn query(self, sql: &str) -> String {
        self.cluster.run(&self.command(sql))
    }

    #[track_caller]
    pub fn wait_until_ready(self) {
        self.cluster.retry(&self.command("select 1"));
    }

    #[track_caller]
    pub fn count_orders(self) -> u64 {
        self.query(ORDERS).parse().or_fail("orders without a gap")
    }

    /// Waits until there are more orders than these, and returns their number.
    #[track_caller]
    pub fn wait_for_orders_beyond(self, earlier: u64) -> u64 {
        eventually("the writes go on", || Some(self.count_orders()).filter(|count| *count > earlier))
    }

    /// Adds a row. The checkpoint changes both volumes, so that neither fits an earlier state of the other.
    #[track_caller]
    pub fn add_mark(self, mark: &str) {
        self.query(&format!("insert into marks values ('{mark}')"));
        self.query("checkpoint");
    }
}

/// Starts the stack, and returns a client that keeps writing until its first failure.
pub fn deploy(cluster: &Cluster, image: &str) -> TestCommand {
    let db = json!({
        "image": image,
        "environment": {"POSTGRES_INITDB_WALDIR": WAL_DIRECTORY},
        "volumes": ["data:/var/lib/postgresql/data", format!("wal:{WAL_DIRECTORY}")],
        "restart": "always",
        "healthcheck": {"test": "psql -U postgres -c ''", "interval": "1s", "retries": 600},
    });
    let stack = json!({"name": "shop", "services": {"db": db}, "volumes": {"data": {}, "wal": {}}});
    cluster.run("mkdir shop");
    cluster.write("shop/compose.yaml", &stack.to_string());
    cluster.run(&format!("tepui apply -f shop && {EXEC} ls {WAL_DIRECTORY}/archive_status"));
    Database::of_production(cluster).query(TABLES);
    cluster.site.user.spawn(&format!(
        "{EXEC} sh -c \"yes '{LOAD}' | psql -U postgres -q -o /dev/null -v ON_ERROR_STOP=1\""
    ))
}

/// Sets a schedule, and waits for its first set and for the cluster's state that follows it. Nothing writes to the
/// target afterwards. Returns the numbers of orders that the set may have, which production has exceeded.
pub fn back_up_by_schedule(cluster: &Cluster) -> RangeInclusive<u64> {
    let database = Database::of_production(cluster);
    let fewest = database.wait_for_orders_beyond(0);
    let began = cluster.run("date +%s");
    cluster.run("tepui volume schedule /shop --every=1h");
    cluster.wait_for_backup(DATA);
    let most = database.count_orders();
    cluster.wait_for_state_after(&began);
    database.wait_for_orders_beyond(most);
    fewest..=most
}

/// The starts of the ids of two backups that were frozen together.
struct Set {
    data: String,
    /// The last part, since the requested volume is uploaded first.
    wal: String,
}

impl Set {
    #[track_caller]
    fn back_up(cluster: &Cluster) -> Set {
        let output = cluster.run(&format!("tepui volume backup {DATA} --json"));
        let result: Value = serde_json::from_str(&output).or_fail(&output);
        let id = |volume: &str| short_id(&result["backups"][volume]);
        Set { data: id(DATA), wal: id(WAL) }
    }
}

#[track_caller]
fn short_id(id: &Value) -> String {
    format!("{:.8}", id.as_str().or_fail("the id of a backup"))
}

/// The two sets that follow the scheduled one.
pub struct LastSets {
    complete: Set,
    newest: Set,
    /// The number of orders before `complete`.
    orders: u64,
}

pub fn back_up_twice(cluster: &Cluster) -> LastSets {
    let database = Database::of_production(cluster);
    let orders = database.count_orders();
    database.add_mark("complete");
    let complete = Set::back_up(cluster);
    database.add_mark("newest");
    LastSets { complete, newest: Set::back_up(cluster), orders }
}

impl LastSets {
    /// Leaves the target as if the host had died between the two uploads.
    pub fn leave_newest_partial(&self, cluster: &Cluster) {
        let url = cluster.target_url();
        cluster
            .run(&format!("env $(cat s3.env) restic -r {url}/path-shop -p right forget {}", self.newest.wal));
    }

    /// `restored` is the output of `tepui volume restore --missing`.
    pub fn assert_complete_is_restored(&self, cluster: &Cluster, restored: &CommandOutput) {
        for (volume, id) in [(DATA, &self.complete.data), (WAL, &self.complete.wal)] {
            assert!(restored.stdout.contains(&format!("{volume} on a2: restored from {id}")), "{restored:?}");
        }
        let note =
            format!("{DATA}: skipping the newer backup {}, because its set is partial", self.newest.data);
        assert!(restored.stderr.contains(&note), "{restored:?}");
        let database = Database::of_production(cluster);
        database.wait_until_ready();
        assert_eq!(database.query("select mark from marks"), "complete");
        assert!(database.count_orders() >= self.orders);
    }

    /// The restored schedule backs up a new volume at once, and the database's next set follows those from before the loss.
    pub fn assert_backups_continue(&self, cluster: &Cluster) {
        cluster.run("tar -C shop -c . | tepui volume import /shop/files");
        cluster.wait_for_backup("/shop/files");
        let next = Set::back_up(cluster);
        let backups = cluster.list(&format!("tepui volume backups {DATA}"), "backups");
        let [scheduled, complete, last] = &backups[..] else { panic!("not three backups: {backups:?}") };
        assert_eq!(scheduled["job"], "scheduled");
        assert_eq!(short_id(&complete["id"]), self.complete.data);
        assert_eq!(short_id(&last["id"]), next.data);
        assert_ne!(last["line"], complete["line"]);
    }

    /// The running database returns to an earlier set in one operation.
    pub fn assert_set_returns_whole(&self, cluster: &Cluster) {
        let database = Database::of_production(cluster);
        database.add_mark("later");
        cluster
            .run(&format!("tepui volume restore {DATA} --backup={} --whole_set --yes", self.complete.data));
        database.wait_until_ready();
        assert_eq!(database.query("select mark from marks"), "complete");
        assert!(database.count_orders() >= self.orders);
    }
}

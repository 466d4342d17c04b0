//! Servers of older versions that don't support every request, simulated by a proxy in front of a real server.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use coordination::{
    FencedStore as _, FencedStoreError, LeaderContender as _, RecordChange, Session, ZooKeeperStore,
};
use integration::Ensemble;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::OwnedReadHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::kit::{Candidate, SESSION, with_timeout};

/// ZooKeeper: types of requests.
const CREATE: i32 = 1;
const DELETE: i32 = 2;
const SET_DATA: i32 = 5;
const CHECK: i32 = 13;
const MULTI: i32 = 14;
const CREATE_2: i32 = 15;
const MULTI_READ: i32 = 22;
/// Requests that were added in 3.5 and 3.6.
const NEWER: &[i32] = &[CREATE_2, MULTI_READ];
/// Responses to an unknown request, after which the server closes the connection, and to a transaction with an unknown
/// operation.
const UNIMPLEMENTED: i32 = -6;
const MARSHALLING_ERROR: i32 = -5;

/// A proxy that refuses some requests as an older server does.
struct OldServer {
    address: SocketAddr,
    refused: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl OldServer {
    async fn before(server: SocketAddr, unknown: &'static [i32]) -> OldServer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let refused = Arc::new(AtomicU64::new(0));
        let count = refused.clone();
        let task = tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let count = count.clone();
                // Errors are expected when the client or the server closes the connection.
                tokio::spawn(async move { pass(near, server, unknown, &count).await.unwrap_or_default() });
            }
        });
        OldServer { address, refused, task }
    }

    fn refused(&self) -> u64 {
        self.refused.load(Ordering::SeqCst)
    }

    fn url(&self, ensemble: &Ensemble, path: &str) -> String {
        let connect = ensemble.connect_string();
        let root = connect.find('/').map_or("", |at| &connect[at..]);
        format!("zk://{}{root}{path}", self.address)
    }
}

impl Drop for OldServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Forwards requests one by one, because responses must be in order, including those of the proxy itself.
async fn pass(
    near: TcpStream,
    server: SocketAddr,
    unknown: &[i32],
    refused: &AtomicU64,
) -> std::io::Result<()> {
    let (near_in, mut near_out) = near.into_split();
    let (far_in, mut far_out) = TcpStream::connect(server).await?.into_split();
    let (mut requests, mut answers) = (messages(near_in), messages(far_in));
    let (mut greeted, mut waits) = (false, false);
    let mut number = 0;
    loop {
        tokio::select! {
            request = requests.recv(), if !waits => {
                let Some(request) = request else { return Ok(()) };
                number = int(&request, 0);
                if greeted {
                    let kind = int(&request, 4);
                    if unknown.contains(&kind) {
                        refused.fetch_add(1, Ordering::SeqCst);
                        return near_out.write_all(&error(number, UNIMPLEMENTED)).await;
                    }
                    if kind == MULTI && operations(&request[8..]).iter().any(|kind| unknown.contains(kind)) {
                        refused.fetch_add(1, Ordering::SeqCst);
                        near_out.write_all(&error(number, MARSHALLING_ERROR)).await?;
                        continue;
                    }
                }
                waits = true;
                far_out.write_all(&framed(&request)).await?;
            }
            answer = answers.recv() => {
                let Some(answer) = answer else { return Ok(()) };
                // Other messages are notifications of watches.
                if !greeted || int(&answer, 0) == number {
                    (greeted, waits) = (true, false);
                }
                near_out.write_all(&framed(&answer)).await?;
            }
        }
    }
}

fn messages(mut from: OwnedReadHalf) -> mpsc::Receiver<Vec<u8>> {
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Ok(length) = from.read_i32().await {
            let mut message = vec![0; usize::try_from(length).unwrap()];
            if from.read_exact(&mut message).await.is_err() || sender.send(message).await.is_err() {
                return;
            }
        }
    });
    receiver
}

fn int(bytes: &[u8], at: usize) -> i32 {
    i32::from_be_bytes(bytes[at..at + 4].try_into().unwrap())
}

fn framed(message: &[u8]) -> Vec<u8> {
    [&i32::try_from(message.len()).unwrap().to_be_bytes()[..], message].concat()
}

fn error(number: i32, error: i32) -> Vec<u8> {
    framed(&[&number.to_be_bytes()[..], &0i64.to_be_bytes(), &error.to_be_bytes()].concat())
}

/// The types of a transaction's operations, up to the first that creates a node.
fn operations(mut rest: &[u8]) -> Vec<i32> {
    let mut kinds = Vec::new();
    // Each header has the type, an end mark, and an error code.
    while rest.len() >= 9 && rest[4] == 0 {
        let kind = int(rest, 0);
        kinds.push(kind);
        rest = &rest[9..];
        let text = |rest: &[u8]| 4 + usize::try_from(int(rest, 0).max(0)).unwrap();
        let path = text(rest);
        let length = match kind {
            CHECK | DELETE => path + 4,
            SET_DATA => path + text(&rest[path..]) + 4,
            _ => break,
        };
        rest = &rest[length..];
    }
    kinds
}

fn put(key: &str, value: &[u8]) -> RecordChange {
    RecordChange::Put { key: key.to_owned(), value: value.to_vec() }
}

fn remove(key: &str) -> RecordChange {
    RecordChange::Remove { key: key.to_owned() }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn masters_lead_and_write_with_servers_of_zookeeper_3_4() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let old = OldServer::before(ensemble.address(0), NEWER).await;
    let url = old.url(&ensemble, "/deep/mesos");
    let mut first = Candidate::start(url.parse().unwrap(), 1);
    let session = first.wait_until_leading().await.session.unwrap();
    assert_eq!(old.refused(), 0, "the election needs newer servers");
    let mut records = ZooKeeperStore::new(session, "tepui_registry");
    assert_eq!(records.lead(7).await.unwrap().epoch, 7);
    let large = vec![5; 2 << 20];
    records.write(vec![put("a", b"1"), put("empty", b""), put("large", &large)]).await.unwrap();
    records
        .write(vec![remove("a"), put("a", b"2"), put("b", b"1"), remove("b"), put("c", b"3")])
        .await
        .unwrap();
    // Detected once, with the first transaction that creates a node.
    assert_eq!(old.refused(), 1);
    let expected = [("a", b"2".to_vec()), ("c", b"3".to_vec()), ("empty", Vec::new()), ("large", large)];
    let expected: BTreeMap<String, Vec<u8>> = expected.map(|(key, value)| (key.to_owned(), value)).into();
    let look = Session::open(&url.parse().unwrap(), SESSION).await.unwrap();
    let seen = ZooKeeperStore::new(look, "tepui_registry").read().await.unwrap().unwrap();
    assert_eq!(seen.records, expected);

    let mut second = Candidate::start(url.parse().unwrap(), 2);
    first.zookeeper.withdraw().await;
    let mut later = ZooKeeperStore::new(second.wait_until_leading().await.session.unwrap(), "tepui_registry");
    let taken = later.lead(0).await.unwrap();
    assert_eq!((taken.epoch, taken.records), (8, expected));
    // Nodes that the former leader still creates are reserved but never written, and they are not taken for records.
    let fenced = records.write(vec![put("late", b"1")]).await.unwrap_err();
    assert!(matches!(fenced, FencedStoreError::Fenced { .. }), "{fenced:?}");
    later.write(vec![put("d", b"4")]).await.unwrap();
    // The servers were upgraded: the reserved nodes don't disturb the next leader.
    let url = ensemble.url("/deep/mesos");
    let mut third = Candidate::start(url.parse().unwrap(), 3);
    second.zookeeper.withdraw().await;
    let mut newest = ZooKeeperStore::new(third.wait_until_leading().await.session.unwrap(), "tepui_registry");
    let taken = newest.lead(0).await.unwrap().records;
    assert_eq!((taken.len(), taken.contains_key("late")), (5, false));
    newest.write(vec![put("late", b"2")]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn reconnects_to_a_closing_server_are_throttled() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let old = OldServer::before(ensemble.address(0), &[CREATE]).await;
    let start = Instant::now();
    let _candidate = Candidate::start(old.url(&ensemble, "/mesos").parse().unwrap(), 1);
    let refusals = async {
        while old.refused() < 10 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    with_timeout("ten refusals", refusals).await;
    assert!(start.elapsed() > Duration::from_secs(2), "ten within {:?}", start.elapsed());
}

mod system {
    use super::*;

    /// With few records, no request is used that older servers don't support.
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs java"]
    async fn many_records_are_read_from_servers_of_zookeeper_3_5() {
        testkit::require_programs(&["java"]);
        let ensemble = Ensemble::shared();
        let old = OldServer::before(ensemble.address(0), &[MULTI_READ]).await;
        let mut candidate = Candidate::start(old.url(&ensemble, "/mesos").parse().unwrap(), 1);
        let session = candidate.wait_until_leading().await.session.unwrap();
        let lead = async || {
            let mut records = ZooKeeperStore::new(session.clone(), "tepui_registry");
            let found = records.lead(0).await.unwrap().records.len();
            (records, found)
        };
        let (mut records, _) = lead().await;
        records.write((0..1500).map(|number| put(&format!("r{number}"), b"1")).collect()).await.unwrap();
        assert_eq!(old.refused(), 0);
        for _ in 0..2 {
            assert_eq!(lead().await.1, 1500);
            assert_eq!(old.refused(), 1, "it is tried once");
        }
    }
}

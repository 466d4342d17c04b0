//! Messages of scheduler and executor drivers on libmesos.

use std::time::Instant;

use libmesos::authentication::Authentications;
use libmesos::executor::FromExecutor;
use libmesos::scheduler::FromScheduler;
use libmesos::{CramMd5Credentials, Envelope, Peer, Pid};
use security::credentials::parse_list;
use wire::V1Message;

use super::choice;

const NAMES: [&str; 10] = [
    "mesos.scheduler.Call",
    "mesos.internal.DeactivateFrameworkMessage",
    "mesos.internal.FrameworkToExecutorMessage",
    "mesos.internal.RegisterExecutorMessage",
    "mesos.internal.ReregisterExecutorMessage",
    "mesos.internal.StatusUpdateMessage",
    "mesos.internal.ExecutorToFrameworkMessage",
    "mesos.internal.AuthenticateMessage",
    "mesos.internal.AuthenticationStartMessage",
    "mesos.internal.AuthenticationStepMessage",
];

/// A sequence of messages, each as a byte for its type, one for its length, and its body. Each becomes a call of the
/// v1 API that survives encoding, or is refused. None logs in, since the secret is unknown.
pub(crate) fn messages(mut data: &[u8]) {
    let pid = "driver@127.0.0.1:1".parse().expect("a PID");
    let peer = Peer { pid, source: [127, 0, 0, 1].into(), is_encrypted: false };
    let logins = CramMd5Credentials::new(&parse_list("fw not-in-any-seed").expect("a login"));
    let (mut authentications, now) = (Authentications::default(), Instant::now());
    while let Some((kind, rest)) = choice(data) {
        let (length, rest) = choice(rest).unwrap_or_default();
        let (name, body) = (NAMES[kind % NAMES.len()], &rest[..length.min(rest.len())]);
        data = &rest[body.len()..];
        if let Ok(FromScheduler::Call { call, .. }) = FromScheduler::decode(name, body.to_vec().into()) {
            is_v1(&*call);
        }
        if let Ok(FromExecutor { call, .. }) = FromExecutor::decode(name, body.to_vec().into()) {
            is_v1(&call);
        }
        let _ = authentications.step((now, 1), &logins, &peer, (name, body.to_vec().into())).is_ok();
        assert!(authentications.login(now, &peer).is_none());
    }
}

fn is_v1<T: V1Message>(call: &T) {
    let encoded = wire::proto::encode(call);
    assert_eq!(wire::proto::encode(&T::decode(&*encoded).expect("a call")), encoded);
}

/// The sender and the path of a request, on a line each. A reply to any accepted sender has a path of two segments.
pub(crate) fn envelope(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (sender, path) = text.split_once('\n').unwrap_or((&text, "/"));
    if let Ok(request) = http::Request::post(path).header("libprocess-from", sender).body(()) {
        assert!(Envelope::of(&request).is_none_or(|envelope| envelope.name.starts_with("mesos.")));
    }
    let Ok(pid) = sender.parse::<Pid>() else { return };
    assert_eq!(pid.to_string().parse().as_ref(), Ok(&pid));
    let reply = http::Request::post(format!("/{}/mesos.x", pid.id())).header("libprocess-from", "x").body(());
    assert_eq!(Envelope::of(&reply.expect("a request")).expect("a message").receiver, pid.id());
}

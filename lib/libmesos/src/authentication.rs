//! The master's side of CRAM-MD5. Does no I/O.
//!
//! A helper process of the driver sends `AuthenticateMessage` with the driver's PID, and gets the list of mechanisms.
//! It sends `AuthenticationStartMessage` and gets a challenge, then `AuthenticationStepMessage` with its response, and
//! gets the result. After that the driver itself subscribes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use wire::InvalidInput;

use crate::messages::{Text, decode, message, short_name};
use crate::{AuthenticatedPrincipal, CramMd5Credentials, Message, Peer, Pid};

/// Id of the process with which helpers exchange their messages. Mesos numbers them; here the sender tells them apart.
pub const AUTHENTICATOR: &str = "crammd5-authenticator-session(1)";
const MECHANISM: &str = "CRAM-MD5";

/// Mesos: time for one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of attempts in progress, in all and from one address. Drivers try again by themselves.
const MAX_ATTEMPTS: usize = 4096;
const MAX_ATTEMPTS_OF_ADDRESS: usize = 256;
/// Time within which a driver must subscribe after it has authenticated. It repeats SUBSCRIBE at least once a minute.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum number of authenticated drivers that are remembered for that time.
const MAX_LOGINS: usize = 16_384;
/// Longest message. That with the response has a principal and 33 further bytes.
const MAX_BODY: usize = 4096;

/// Attempts in progress, and recently authenticated drivers.
#[derive(Debug, Default)]
pub struct Authentications {
    /// By helper process.
    attempts: BTreeMap<Peer, Attempt>,
    /// By driver.
    logins: BTreeMap<Peer, (AuthenticatedPrincipal, Instant)>,
}

#[derive(Debug)]
struct Attempt {
    driver: Peer,
    challenge: Option<String>,
    started: Instant,
}

/// The reply to a message.
#[derive(Debug)]
pub struct Reply {
    pub message: Message,
    /// Whether it refuses a principal or its secret.
    pub is_refusal: bool,
}

/// Whether a message belongs to an authentication, by the full name of its type.
pub fn is_authentication(name: &str) -> bool {
    // Matches both `AuthenticateMessage` and `Authentication…Message`.
    short_name(name).starts_with("Authenticat")
}

impl Authentications {
    /// Advances the CRAM-MD5 exchange with a driver's `helper` process by one message: mechanisms, then challenge, then result.
    /// `nonce` becomes the challenge and must be random.
    ///
    /// # Errors
    /// The reason why the message gets no reply.
    pub fn step(
        &mut self,
        (now, nonce): (Instant, u128),
        credentials: &CramMd5Credentials,
        helper: &Peer,
        (name, body): (&str, Bytes),
    ) -> Result<Reply, InvalidInput> {
        if body.len() > MAX_BODY {
            return Err(format!("it is larger than {MAX_BODY} bytes").into());
        }
        let text = decode::<Text>(body)?.text;
        let reply = |name, text: &str| message(name, &Text { text: text.to_owned() });

        // Each message ends the attempt unless it is the expected one, so a challenge gets one response only.
        let attempt = self.attempts.remove(helper).filter(|attempt| now - attempt.started < ATTEMPT_TIMEOUT);
        let message = match (short_name(name), attempt) {
            ("AuthenticateMessage", _) => {
                self.start(now, helper, text.parse()?)?;
                reply("AuthenticationMechanismsMessage", MECHANISM)
            }
            ("AuthenticationStartMessage", Some(attempt @ Attempt { challenge: None, .. }))
                if text == MECHANISM =>
            {
                let challenge = format!("<{nonce}@tepui>");
                let step = reply("AuthenticationStepMessage", &challenge);
                self.attempts.insert(helper.clone(), Attempt { challenge: Some(challenge), ..attempt });
                step
            }
            ("AuthenticationStepMessage", Some(Attempt { driver, challenge: Some(challenge), .. })) => {
                let Some(login) = credentials.verify(&challenge, &text) else {
                    return Ok(Reply {
                        message: message("AuthenticationFailedMessage", &()),
                        is_refusal: true,
                    });
                };

                self.logins.retain(|_, (_, since)| now - *since < LOGIN_TIMEOUT);
                if self.logins.len() >= MAX_LOGINS {
                    return Err(format!(
                        "more than {MAX_LOGINS} drivers have authenticated within {LOGIN_TIMEOUT:?}"
                    )
                    .into());
                }
                self.logins.insert(driver, (login, now));
                message("AuthenticationCompletedMessage", &())
            }
            (_, Some(_)) => {
                reply("AuthenticationErrorMessage", "Unexpected step or mechanism; expecting CRAM-MD5")
            }
            (_, None) => return Err("no authentication is in progress".into()),
        };
        Ok(Reply { message, is_refusal: false })
    }

    /// Records a new attempt by the `helper` process on behalf of `driver`, unless too many are in progress.
    fn start(&mut self, now: Instant, helper: &Peer, driver: Pid) -> Result<(), String> {
        if driver.address() != helper.pid.address() {
            return Err("it names a driver at another address".to_owned());
        }
        self.attempts.retain(|_, attempt| now - attempt.started < ATTEMPT_TIMEOUT);
        let address_attempts = self.attempts.keys().filter(|other| other.source == helper.source).count();
        if self.attempts.len() >= MAX_ATTEMPTS || address_attempts >= MAX_ATTEMPTS_OF_ADDRESS {
            return Err("too many authentications are in progress; the driver tries again".to_owned());
        }
        let driver = Peer { pid: driver, ..helper.clone() };
        self.attempts.insert(helper.clone(), Attempt { driver, challenge: None, started: now });
        Ok(())
    }

    /// Looks up a driver's authentication and restarts its timeout, since the driver may have to repeat its SUBSCRIBE.
    pub fn login(&mut self, now: Instant, driver: &Peer) -> Option<AuthenticatedPrincipal> {
        let (login, since) = self.logins.get_mut(driver).filter(|(_, since)| now - *since < LOGIN_TIMEOUT)?;
        *since = now;
        Some(login.clone())
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::logins::tests::{logins, response};

    const DRIVER: &str = "scheduler-1@127.0.0.1:7";

    fn peer(pid: &str) -> Peer {
        Peer { pid: pid.parse().unwrap(), source: [127, 0, 0, 1].into(), is_encrypted: false }
    }

    struct Exchange {
        all: Authentications,
        now: Instant,
        helper: Peer,
    }

    impl Exchange {
        fn new() -> Exchange {
            Exchange {
                all: Authentications::default(),
                now: Instant::now(),
                helper: peer("helper@127.0.0.1:7"),
            }
        }

        /// The name of the reply, or the error.
        fn send(&mut self, name: &str, text: &str) -> String {
            let name = format!("mesos.internal.Authenticat{name}Message");
            let body = Text { text: text.to_owned() }.encode_to_vec().into();
            let reply = self.all.step((self.now, 42), &logins("fw hush"), &self.helper, (&name, body));
            reply.map_or_else(|why| why, |reply| reply.message.name.to_owned().into()).into()
        }

        fn get_challenge(&mut self) {
            assert_eq!(self.send("e", DRIVER), "AuthenticationMechanismsMessage");
            assert_eq!(self.send("ionStart", MECHANISM), "AuthenticationStepMessage");
        }

        fn respond(&mut self, secret: &str) -> String {
            self.send("ionStep", &response("fw", secret, "<42@tepui>"))
        }
    }

    #[test]
    fn authentication_is_bound_to_one_driver_and_address_and_expires() {
        let mut exchange = Exchange::new();
        exchange.get_challenge();
        assert_eq!(exchange.respond("hush"), "AuthenticationCompletedMessage");
        let Exchange { mut all, now, .. } = exchange;
        assert_eq!(all.login(now, &peer(DRIVER)).unwrap().principal, "fw");
        for other in [
            peer("scheduler-2@127.0.0.1:7"),
            Peer { source: [127, 0, 0, 2].into(), ..peer(DRIVER) },
            Peer { is_encrypted: true, ..peer(DRIVER) },
        ] {
            assert!(all.login(now, &other).is_none(), "{other:?}");
        }
        assert!(all.login(now + LOGIN_TIMEOUT, &peer(DRIVER)).is_none());
    }

    #[test]
    fn challenge_accepts_one_response_before_it_expires() {
        let mut exchange = Exchange::new();
        exchange.get_challenge();
        assert_eq!(exchange.respond("wrong"), "AuthenticationFailedMessage");
        assert_eq!(exchange.respond("hush"), "no authentication is in progress");
        exchange.send("e", DRIVER);
        assert_eq!(exchange.respond("hush"), "AuthenticationErrorMessage");
        exchange.get_challenge();
        exchange.now += ATTEMPT_TIMEOUT;
        assert_eq!(exchange.respond("hush"), "no authentication is in progress");
        assert!(exchange.all.login(exchange.now, &peer(DRIVER)).is_none());
        assert_eq!(exchange.send("e", "scheduler-1@127.0.0.1:8"), "it names a driver at another address");
    }

    #[test]
    fn one_address_cannot_take_all_authentication_slots() {
        let mut exchange = Exchange::new();
        for number in 0..=MAX_ATTEMPTS_OF_ADDRESS {
            exchange.helper = peer(&format!("helper({number})@127.0.0.1:7"));
            assert_eq!(exchange.send("e", DRIVER).starts_with("too many"), number == MAX_ATTEMPTS_OF_ADDRESS);
        }
        exchange.helper.source = [127, 0, 0, 2].into();
        exchange.get_challenge();
    }
}

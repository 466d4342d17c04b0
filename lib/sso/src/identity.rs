//! Validates an ID token, extracts the user from its claims, and decides whether that user may sign in. No
//! I/O.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use serde_json::{Map, Value};

use crate::groups::{self, GroupsError};

/// Tolerated clock skew in seconds.
const LEEWAY: f64 = 60.0;
/// Maximum length of a user name in bytes.
const MAX_NAME_LENGTH: usize = 256;

const GOOGLE: &str = "https://accounts.google.com";

pub(crate) type Claims = Map<String, Value>;

/// The values that a sign-in in a browser derives from its secret verifier.
pub(crate) struct Derived {
    /// RFC 7636: only the owner of the verifier can redeem the code.
    pub challenge: String,
    /// Binds the provider's redirect to the browser that has started the sign-in.
    pub state: String,
    /// Binds the ID token to it.
    pub nonce: String,
}

impl Derived {
    pub(crate) fn new(verifier: &str) -> Derived {
        let hash =
            |prefix: &str| URL_SAFE_NO_PAD.encode(digest(&SHA256, format!("{prefix}{verifier}").as_bytes()));
        Derived { challenge: hash(""), state: hash("state "), nonce: hash("nonce ") }
    }
}

/// The claims that an ID token must have.
pub(crate) struct ExpectedClaims<'a> {
    pub issuer: &'a str,
    pub client_id: &'a str,
    /// None in the device flow.
    pub nonce: Option<&'a str>,
    /// Seconds since 1970.
    pub now: f64,
}

impl ExpectedClaims<'_> {
    /// Validates an ID token and returns its claims. The token must come directly from the provider's token
    /// endpoint, so that TLS can stand in for its signature (OpenID Connect Core 3.1.3.7).
    pub(crate) fn check(&self, token: &str) -> Result<Claims, &'static str> {
        let decoded = token.split('.').nth(1).and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
        let claims: Claims = decoded
            .and_then(|json| serde_json::from_slice(&json).ok())
            .ok_or("it is not an unencrypted JWT")?;
        let text = |name: &str| claims.get(name).and_then(Value::as_str);
        let is_expected_issuer =
            |issuer: &str| issuer == self.issuer || (is_google(issuer) && is_google(self.issuer));
        if !text("iss").is_some_and(is_expected_issuer) {
            return Err("it is from another issuer");
        }
        let is_for_cluster = texts(claims.get("aud")).iter().any(|audience| audience == self.client_id);
        if !is_for_cluster || text("azp").is_some_and(|party| party != self.client_id) {
            return Err("it is for another client");
        }
        if self.nonce.is_some_and(|nonce| text("nonce") != Some(nonce)) {
            return Err("it belongs to another sign-in");
        }
        if claims.get("exp").and_then(Value::as_f64).is_none_or(|expiry| expiry + LEEWAY < self.now) {
            return Err("it has expired; compare the clocks of master and provider");
        }
        text("sub").ok_or("it has no subject")?;
        Ok(claims)
    }
}

/// Google's tokens may name their issuer without the scheme.
fn is_google(issuer: &str) -> bool {
    issuer == GOOGLE || Some(issuer) == GOOGLE.strip_prefix("https://")
}

/// The domain of the organization that manages an account, which Google sends as `hd`.
fn organization_of(name: &str, claims: &Claims) -> Option<String> {
    let text = |claim: &str| claims.get(claim).and_then(Value::as_str);
    if let Some(domain) = text("hd") {
        return Some(domain.to_owned());
    }
    if !text("iss").is_some_and(is_google) {
        return None;
    }
    // A Google account without `hd` is private. Unless it is at gmail.com it gets "", which no listed domain admits.
    let private_domain = if name.ends_with("@gmail.com") { "gmail.com" } else { "" };
    Some(private_domain.to_owned())
}

/// The values of a claim that is a string or a list of strings.
pub(crate) fn texts(claim: Option<&Value>) -> Vec<String> {
    match claim {
        Some(Value::String(text)) => vec![text.clone()],
        Some(Value::Array(values)) => values.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
        _ => Vec::new(),
    }
}

/// Names of the claims that describe a user.
#[derive(Clone, Debug)]
pub(crate) struct ClaimNames {
    pub name: String,
    pub groups: String,
}

/// A user whom the provider has authenticated.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Person {
    pub name: String,
    pub groups: Vec<String>,
    /// Why `groups` is empty, unless the provider has sent an empty list.
    pub groups_error: Option<GroupsError>,
    /// Google: the domain of the organization that manages the account (`hd`), or empty for a private account, which can have
    /// an address in any domain. None with other providers.
    pub organization: Option<String>,
}

impl ClaimNames {
    /// Whether the claims have both the user's name and groups.
    pub(crate) fn are_in(&self, claims: &Claims) -> bool {
        claims.contains_key(&self.name) && groups::read(claims, &self.groups).is_ok()
    }

    /// Whether the provider has replaced the groups by a reference, as Entra ID does beyond 200.
    pub(crate) fn has_group_overage(&self, claims: &Claims) -> bool {
        !claims.contains_key(&self.groups)
            && claims.get("_claim_names").is_some_and(|references| references.get(&self.groups).is_some())
    }

    /// Extracts the user from these claims. The error is a message for that user.
    pub(crate) fn person(&self, claims: &Claims) -> Result<Person, String> {
        let name = self.checked_name(claims)?;
        let (groups, groups_error) = match groups::read(claims, &self.groups) {
            Ok(groups) => (groups, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        let organization = organization_of(&name, claims);
        Ok(Person { name, groups, groups_error, organization })
    }

    /// The user's name as a principal. The error is a message for that user.
    fn checked_name(&self, claims: &Claims) -> Result<String, String> {
        let Some(name) = claims.get(&self.name).and_then(Value::as_str) else {
            let claim_names: Vec<&str> = claims.keys().map(String::as_str).collect();
            return Err(format!(
                "The provider sends no claim '{}', only {}; see --oidc_name_claim and --oidc_scopes of the master",
                self.name,
                claim_names.join(", ")
            ));
        };

        let is_plain =
            !name.contains(|letter: char| letter.is_control() || letter.is_whitespace() || letter == ':');
        if name.is_empty() || name.len() > MAX_NAME_LENGTH || !is_plain {
            return Err(format!(
                "The claim '{}' is not a valid principal: it must have 1 to {MAX_NAME_LENGTH} bytes without spaces and colons",
                self.name
            ));
        }

        let is_email = self.name == "email";
        // Some providers send the value as a string.
        let is_false = |value: &Value| *value == false || *value == "false";
        if is_email && claims.get("email_verified").is_some_and(is_false) {
            return Err(format!("The provider hasn't verified the address {name}; confirm it there first"));
        }
        // Otherwise an SSO user could take the name of another principal, such as Marathon's.
        if is_email && !name.contains('@') {
            return Err(format!("The provider's claim 'email' is not a valid address: {name}"));
        }

        Ok(if is_email { name.to_ascii_lowercase() } else { name.to_owned() })
    }
}

/// The users who may sign in: `--oidc_allow`.
#[derive(Clone, Debug)]
pub(crate) struct Admission(Vec<String>);

impl Admission {
    pub(crate) fn new(list: &str) -> Admission {
        Admission(list.split([',', '\n']).map(|entry| entry.trim().to_owned()).collect())
    }

    /// Whether an entry names this group.
    pub(crate) fn has_group(&self, group: &str) -> bool {
        self.0
            .iter()
            .filter_map(|entry| entry.strip_prefix("group:"))
            .any(|listed| listed.trim().trim_start_matches('/') == group)
    }

    fn has_domain(&self, domain: &str) -> bool {
        self.0
            .iter()
            .filter_map(|entry| entry.strip_prefix('@'))
            .any(|listed| listed.eq_ignore_ascii_case(domain))
    }

    fn has_domain_of(&self, person: &Person) -> bool {
        let Some((_, domain)) = person.name.rsplit_once('@') else { return false };
        // With Google, the organization that manages the account must be listed too: the address alone proves nothing.
        let is_organization_listed = match &person.organization {
            Some(organization) => !organization.is_empty() && self.has_domain(organization),
            None => true,
        };
        self.has_domain(domain) && is_organization_listed
    }

    fn has_name(&self, name: &str) -> bool {
        let mut names = self.0.iter().filter(|entry| !entry.starts_with("group:") && !entry.starts_with('@'));
        names.any(|entry| {
            if entry.contains('@') { entry.eq_ignore_ascii_case(name) } else { entry == "*" || entry == name }
        })
    }

    /// The message for a user who isn't admitted. It includes the cause if groups could have admitted them.
    pub(crate) fn refusal(&self, person: &Person) -> String {
        let refusal =
            format!("{} may not sign in to this cluster; see --oidc_allow of the master", person.name);
        match &person.groups_error {
            Some(error) if self.0.iter().any(|entry| entry.starts_with("group:")) => {
                format!("{refusal}. No groups were found: {error}")
            }
            _ => refusal,
        }
    }

    /// Whether `--oidc_allow` lists a user by domain, by name or by group.
    pub(crate) fn admits(&self, person: &Person) -> bool {
        self.has_domain_of(person)
            || self.has_name(&person.name)
            || person.groups.iter().any(|group| self.has_group(group))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pkce_challenge_matches_the_rfc() {
        // Example from RFC 7636, appendix B.
        let derived = Derived::new("dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk");
        assert_eq!(derived.challenge, "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM");
    }

    #[test]
    fn tokens_of_other_issuers_clients_and_sign_ins_are_refused() {
        let check = |name: &str, value: Value| {
            let mut claims = json!({"iss": "i", "aud": "c", "nonce": "n", "exp": 1000, "sub": "s"});
            claims[name] = value;
            let token = format!("e30.{}.x", URL_SAFE_NO_PAD.encode(claims.to_string()));
            ExpectedClaims { issuer: "i", client_id: "c", nonce: Some("n"), now: 1000.0 }
                .check(&token)
                .is_ok()
        };
        assert!(check("aud", json!(["other", "c"])) && check("azp", json!("c")) && check("exp", json!(950)));
        for name in ["iss", "aud", "azp", "nonce", "exp"] {
            assert!(!check(name, json!("other")), "{name}");
        }
        for name in ["iss", "aud", "nonce", "exp", "sub"] {
            assert!(!check(name, Value::Null), "{name}");
        }
        assert!(!check("exp", json!(900)));
    }

    #[test]
    fn only_verified_emails_become_principals() {
        let names = ClaimNames { name: "email".to_owned(), groups: "groups".to_owned() };
        let person = |claims: Value| names.person(claims.as_object().unwrap());
        let anna = person(json!({"email": "Anna@Shop.example", "groups": ["/ops", 1, "dev"]})).unwrap();
        assert_eq!((anna.name.as_str(), anna.groups.join(" ").as_str()), ("anna@shop.example", "ops dev"));
        for refused in [
            json!({"email": "anna@shop.example", "email_verified": false}),
            json!({"email": "anna@shop.example", "email_verified": "false"}),
            json!({"email": "marathon"}),
            json!({"email": "team:a@b"}),
            json!({"email": "a\n@b"}),
        ] {
            assert!(person(refused.clone()).is_err(), "{refused}");
        }
        assert!(person(json!({"sub": "1"})).unwrap_err().contains("no claim 'email', only sub;"));
    }

    #[test]
    fn people_are_admitted_by_name_domain_or_group() {
        let anna = Person {
            name: "anna@shop.example".to_owned(),
            groups: vec!["Site Ops".to_owned()],
            groups_error: None,
            organization: None,
        };
        for list in ["*", "bob, Anna@shop.example", "@SHOP.example", "group:Site Ops", "x\r\ngroup:/Site Ops"]
        {
            assert!(Admission::new(list).admits(&anna), "{list}");
        }
        for list in ["", ",", "anna", "@example", "@hop.example", "group:Site", "Site Ops", "group:"] {
            assert!(!Admission::new(list).admits(&anna), "{list}");
        }
    }

    #[test]
    fn a_refusal_explains_unusable_groups() {
        let names = ClaimNames { name: "email".to_owned(), groups: "groups".to_owned() };
        let claims = json!({"email": "anna@shop.example", "groups": [{"name": "ops"}]});
        let anna = names.person(claims.as_object().unwrap()).unwrap();
        assert!(Admission::new("@shop.example").admits(&anna) && !Admission::new("group:ops").admits(&anna));
        assert!(Admission::new("group:ops").refusal(&anna).contains("--oidc_groups_claim=groups.FIELD"));
        assert!(!Admission::new("ben").refusal(&anna).contains("groups"));
    }

    #[test]
    fn domain_rule_admits_only_managed_google_accounts() {
        let names = ClaimNames { name: "email".to_owned(), groups: "groups".to_owned() };
        for (email, organization, list, is_admitted) in [
            ("anna@shop.example", Some("shop.example"), "@shop.example", true),
            ("anna@shop.example", None, "@shop.example", false),
            ("anna@shop.example", Some("other.example"), "@shop.example", false),
            ("anna@shop.example", Some("other.example"), "@shop.example,@other.example", true),
            ("anna@shop.example", None, "anna@shop.example", true),
            ("anna@gmail.com", None, "@gmail.com", true),
        ] {
            let claims = json!({"iss": "accounts.google.com", "email": email, "hd": organization});
            let person = names.person(claims.as_object().unwrap()).unwrap();
            assert_eq!(Admission::new(list).admits(&person), is_admitted, "{claims} {list}");
        }
    }
}

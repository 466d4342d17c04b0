//! Applies the middlewares that a Traefik router lists to the options of its routes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::traefik::own_name;
use super::traefik_labels::Labels;
use super::{
    BasicAuth, Compression, Cors, Middleware, Redirect, RouteOptions, header_edit, parts, shortened,
};

/// Middlewares that don't decide who has access, and don't redirect. They have no effect here.
const HARMLESS: &[&str] =
    &["retry", "buffering", "ratelimit", "inflightreq", "errors", "circuitbreaker", "contenttype"];
/// Providers whose definitions are in labels. Others, such as `@file`, are in Traefik's own configuration.
const LABEL_PROVIDERS: [&str; 3] = ["marathon", "docker", "swarm"];
/// Maximum redirects, logins and CORS middlewares of a router.
const MAX_MIDDLEWARES: usize = 16;
/// Maximum names of middlewares in a message.
const MAX_NAMED: usize = 12;

/// Reads the middlewares of one app.
pub(super) struct MiddlewareReader<'a> {
    labels: &'a Labels<'a>,
    /// Results by the prefix of their labels. Routers share them, so each pattern is parsed and compiled once.
    logins: BTreeMap<String, Result<Arc<BasicAuth>, String>>,
    redirects: BTreeMap<String, Result<Arc<Redirect>, String>>,
    cors: BTreeMap<String, Result<Option<Arc<Cors>>, String>>,
    /// The names of the middlewares that routers use, in lower case.
    pub(super) listed: BTreeSet<String>,
    /// A message for each middleware that is invalid or probably wrong.
    pub(super) remarks: BTreeSet<String>,
}

impl<'a> MiddlewareReader<'a> {
    pub(super) fn new(labels: &'a Labels<'a>) -> MiddlewareReader<'a> {
        MiddlewareReader {
            labels,
            logins: BTreeMap::new(),
            redirects: BTreeMap::new(),
            cors: BTreeMap::new(),
            listed: BTreeSet::new(),
            remarks: BTreeSet::new(),
        }
    }

    /// Applies a router's list in its order, each middleware once. Fails if one is undefined or unsupported.
    pub(super) fn apply(&mut self, list: &'a str, options: &mut RouteOptions) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        // The next middleware is the last.
        let mut pending: Vec<&'a str> = parts(list).collect();
        pending.reverse();
        while let Some(name) = pending.pop() {
            if !seen.insert(name.to_ascii_lowercase()) {
                continue;
            }

            let had_https = options.redirects_to_https;
            let chained = self
                .add(name, options)
                .map_err(|why| format!("middleware {}: {why}", name.escape_default()))?;
            pending.extend(chained.into_iter().rev());

            if options.redirects_to_https && !had_https {
                // Unlike in Traefik, it comes before any login, so that no password is requested over plain HTTP.
                let is_open = |middleware: &&Middleware| !matches!(middleware, Middleware::Login(_));
                options.https_position = options.middlewares.iter().take_while(is_open).count();
            }
            if options.middlewares.len() > MAX_MIDDLEWARES {
                return Err(format!(
                    "a router may have {MAX_MIDDLEWARES} redirectregex, basicauth and CORS middlewares"
                ));
            }
        }
        Ok(())
    }

    /// Applies the middleware of this name. Returns the members of a chain.
    fn add(&mut self, name: &str, options: &mut RouteOptions) -> Result<Vec<&'a str>, String> {
        let labels = self.labels;
        let name_prefix = format!("http.middlewares.{}.", own_name(name).to_ascii_lowercase());
        let kinds: BTreeSet<&str> =
            labels.below(&name_prefix).filter_map(|(rest, _)| rest.split('.').next()).collect();
        if kinds.is_empty()
            || name.split_once('@').is_some_and(|(_, provider)| !LABEL_PROVIDERS.contains(&provider))
        {
            return Err(describe_undefined(labels));
        }

        self.listed.insert(own_name(name).to_ascii_lowercase());
        let mut chained = Vec::new();
        for kind in kinds {
            let prefix = format!("{name_prefix}{kind}.");
            let get = |field: &str| labels.get(&format!("{prefix}{field}"));
            let fields = Vec::from_iter(labels.below(&prefix));
            // These refuse the options that they don't apply.
            if ["basicauth", "redirectregex", "compress"].contains(&kind) {
                labels.mark_used(&prefix, fields.iter().map(|(key, _)| *key));
            }

            match kind {
                "redirectscheme" if get("scheme") == Some("https") => options.redirects_to_https = true,
                "stripprefix" => {
                    options.stripped.extend(parts(get("prefixes").unwrap_or_default()).map(str::to_owned));
                }
                "ipwhitelist" | "ipallowlist" => {
                    add_allowed(kind, get("sourcerange").unwrap_or_default(), &fields, options)?;
                }
                "headers" => {
                    labels.mark_used(&prefix, header_edit::read_traefik(&fields, options)?);
                    let read = || Cors::read_traefik(&fields, &get).map(|cors| cors.map(Arc::new));
                    // CORS only allows more, so a mistake in it doesn't close the route.
                    match self.cors.entry(prefix.clone()).or_insert_with(read).clone() {
                        Ok(cors) => options.middlewares.extend(cors.map(Middleware::Cors)),
                        Err(why) => self.ignore("CORS in the middleware", name, &why),
                    }
                }
                "chain" => chained.extend(parts(get("middlewares").ok_or("chain needs middlewares")?)),
                "basicauth" => {
                    let read = || BasicAuth::read_traefik(&fields).map(Arc::new);
                    let login = self.logins.entry(prefix.clone()).or_insert_with(read).clone()?;
                    options.middlewares.push(Middleware::Login(login));
                }
                "redirectregex" => {
                    let is_new = !self.redirects.contains_key(&prefix);
                    let read = || Redirect::read_traefik(&fields).map(Arc::new);
                    let redirect = self.redirects.entry(prefix.clone()).or_insert_with(read).clone()?;
                    if is_new && let Some(mistake) = redirect.find_mistake() {
                        let name = own_name(name).escape_default();
                        self.remarks.insert(shortened(&format!("check the middleware {name}: {mistake}")));
                    }
                    options
                        .middlewares
                        .push(Middleware::Redirect { redirect, stripped: options.stripped.len() });
                }
                "compress" => {
                    let switch = labels.get(&format!("{name_prefix}compress"));
                    let is_off = switch.is_some_and(|value| value.eq_ignore_ascii_case("false"));
                    // Compression restricts nothing, so a mistake in it doesn't close the route.
                    match Compression::read_traefik(&fields) {
                        _ if is_off => {}
                        Ok(compression) => options.compression = Some(Arc::new(compression)),
                        Err(why) => self.ignore("the middleware", name, &why),
                    }
                }
                kind if HARMLESS.contains(&kind) => {}
                kind => return Err(format!("{} is not supported; remove it", kind.escape_default())),
            }
        }
        Ok(chained)
    }

    fn ignore(&mut self, what: &str, name: &str, why: &str) {
        let message = format!("the ingress ignores {what} {}: {why}", own_name(name).escape_default());
        self.remarks.insert(shortened(&message));
    }
}

/// Why a middleware can't be used, with the names of those that can.
fn describe_undefined(labels: &Labels<'_>) -> String {
    let why = "the labels don't define it; other services count only within a Compose project, and Traefik's files don't";
    let defined = labels.names("http.middlewares.");
    if defined.is_empty() {
        return why.to_owned();
    }
    let names: Vec<String> =
        defined.iter().take(MAX_NAMED).map(|name| name.escape_default().to_string()).collect();
    let more = if defined.len() > MAX_NAMED { " and more" } else { "" };
    format!("{why}; the app has {}{more}", names.join(", "))
}

/// Applies the fields of an `ipallowlist`, or of its former name `kind`.
fn add_allowed(
    kind: &str,
    networks: &str,
    fields: &[(&str, &str)],
    options: &mut RouteOptions,
) -> Result<(), String> {
    // A client must be in each list, and the route has only one.
    if !options.allowed.is_empty() {
        return Err("a router may have only one list of networks".to_owned());
    }
    if fields.iter().any(|(key, _)| key.starts_with("ipstrategy")) {
        return Err("ipstrategy is not supported; start the gateway with --trusted_proxies".to_owned());
    }
    options.allowed = parts(networks).map(str::parse).collect::<Result<_, _>>()?;
    if options.allowed.is_empty() {
        return Err(format!("{kind} needs a sourcerange"));
    }
    options.allowed_position = options.middlewares.len();
    Ok(())
}

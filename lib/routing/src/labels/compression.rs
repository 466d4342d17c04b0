//! The options of Traefik's `compress` middleware, and the encoding that they choose for a client.

use super::parts;

/// Traefik's default of `minResponseBodyBytes`.
const DEFAULT_MIN_BYTES: u64 = 1024;

/// A content coding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Gzip,
    Brotli,
    Zstd,
}

impl Encoding {
    /// In Traefik's default order.
    const ALL: [Encoding; 3] = [Encoding::Gzip, Encoding::Brotli, Encoding::Zstd];

    /// The name in `Accept-Encoding` and `Content-Encoding`.
    pub fn name(self) -> &'static str {
        match self {
            Encoding::Gzip => "gzip",
            Encoding::Brotli => "br",
            Encoding::Zstd => "zstd",
        }
    }

    fn parse(name: &str) -> Result<Encoding, String> {
        let found = Encoding::ALL.into_iter().find(|encoding| name.eq_ignore_ascii_case(encoding.name()));
        found.ok_or_else(|| format!("the encoding '{}' is not gzip, br or zstd", name.escape_default()))
    }
}

/// Which responses of a route are compressed, and how.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compression {
    /// Responses that announce a smaller length are not compressed.
    pub min_bytes: u64,
    /// In the order of preference; empty if the labels name none.
    encodings: Vec<Encoding>,
    /// For clients that send no `Accept-Encoding`, or `*`.
    default_encoding: Option<Encoding>,
    /// Media types in lower case.
    pub(super) excluded: Vec<String>,
    pub(super) included: Vec<String>,
}

impl Compression {
    /// Reads the fields of the middleware, whose keys are in lower case.
    pub(super) fn read_traefik(fields: &[(&str, &str)]) -> Result<Compression, String> {
        let mut options = Compression { min_bytes: DEFAULT_MIN_BYTES, ..Compression::default() };
        for &(key, value) in fields {
            match key {
                _ if value.is_empty() => {}
                "excludedcontenttypes" => options.excluded = parts(value).map(media_type).collect(),
                "includedcontenttypes" => options.included = parts(value).map(media_type).collect(),
                "encodings" => {
                    for name in parts(value) {
                        let encoding = Encoding::parse(name)?;
                        if !options.encodings.contains(&encoding) {
                            options.encodings.push(encoding);
                        }
                    }
                }
                "defaultencoding" => options.default_encoding = Some(Encoding::parse(value)?),
                "minresponsebodybytes" => match value.parse::<u64>() {
                    // Traefik: 0 is the default.
                    Ok(0) => {}
                    Ok(bytes) => options.min_bytes = bytes,
                    Err(_) => return Err("minResponseBodyBytes is not a number of bytes".to_owned()),
                },
                _ => return Err(format!("compress has no option '{}'", key.escape_default())),
            }
        }

        if !options.excluded.is_empty() && !options.included.is_empty() {
            return Err("it has both excludedContentTypes and includedContentTypes".to_owned());
        }
        if options.default_encoding.is_some_and(|encoding| !options.offered().contains(&encoding)) {
            return Err("defaultEncoding is not among its encodings".to_owned());
        }
        Ok(options)
    }

    fn offered(&self) -> &[Encoding] {
        if self.encodings.is_empty() { &Encoding::ALL } else { &self.encodings }
    }

    /// Whether a `Content-Type` of the request or the response rules out compression. gRPC has its own.
    pub fn excludes(&self, content_type: &str) -> bool {
        let media_type = media_type(content_type);
        media_type.starts_with("application/grpc") || self.excluded.contains(&media_type)
    }

    /// Whether a response with this `Content-Type` is compressed.
    pub fn includes(&self, content_type: &str) -> bool {
        !self.excludes(content_type)
            && (self.included.is_empty() || self.included.contains(&media_type(content_type)))
    }

    /// The encoding for a request with this `Accept-Encoding`.
    pub fn choose(&self, accepted: Option<&str>) -> Option<Encoding> {
        let Some(accepted) = accepted else { return self.default_encoding };
        let weight = |name: &str| quality(accepted, name).unwrap_or(0.0);
        let for_wildcard = self.default_encoding.or_else(|| self.offered().first().copied())?;

        // Among equal weights the wildcard wins, then the order of the options, and last `identity`.
        let mut chosen = for_wildcard;
        let mut chosen_weight = if quality(accepted, chosen.name()) == Some(0.0) { 0.0 } else { weight("*") };
        for &encoding in self.offered() {
            if weight(encoding.name()) > chosen_weight {
                chosen = encoding;
                chosen_weight = weight(encoding.name());
            }
        }
        if chosen_weight <= 0.0 || weight("identity") > chosen_weight {
            return None;
        }

        // Traefik 3.7.1, unlike its manual: by default, zstd wins over gzip, and `*` alone doesn't select gzip.
        if chosen == Encoding::Gzip && self.encodings.is_empty() {
            if weight("zstd") > 0.0 && weight("zstd") >= weight("gzip") {
                return Some(Encoding::Zstd);
            }
            if weight("gzip") <= 0.0 && self.default_encoding.is_none() {
                return None;
            }
        }
        Some(chosen)
    }
}

/// The weight of a coding in `Accept-Encoding`, if it is listed. An invalid weight refuses it.
fn quality(accepted: &str, name: &str) -> Option<f32> {
    let mut items = accepted.split(',').map(|item| item.split_once(';').unwrap_or((item, "")));
    let (_, parameter) = items.find(|(coding, _)| coding.trim().eq_ignore_ascii_case(name))?;
    match parameter.split_once('=') {
        Some((key, weight)) if key.trim().eq_ignore_ascii_case("q") => {
            Some(weight.trim().parse::<f32>().unwrap_or(0.0).max(0.0))
        }
        _ => Some(1.0),
    }
}

/// A content type in lower case, without its parameters.
fn media_type(content_type: &str) -> String {
    content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

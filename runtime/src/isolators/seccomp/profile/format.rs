//! The JSON of a profile, in Docker's format. As in Docker, keys may have any case, null counts as missing, and unknown
//! keys with a text are ignored. [`normalized`] prepares a document for these types.

use serde::Deserialize;
use serde_json::{Map, Value};

use super::super::rules::{Comparison, Condition, Verdict};
use crate::spec::Capability;

/// The largest error number that a filter can return.
const MAX_ERRNO: u32 = 4095;
const ARGUMENT_COUNT: u32 = 6;
/// The keys whose value needn't be text. Another such key is a typo, which would drop rules or conditions without a word.
#[rustfmt::skip]
const STRUCTURE_KEYS: [&str; 17] = [
    "arches", "architectures", "archmap", "args", "caps", "comment", "defaulterrnoret", "errnoret", "excludes", "flags",
    "includes", "index", "names", "subarchitectures", "syscalls", "value", "valuetwo",
];

#[derive(Debug, Default, Deserialize)]
#[serde(default, expecting = "an object")]
pub(super) struct Document {
    #[serde(rename = "defaultaction")]
    pub default_action: Option<String>,
    #[serde(rename = "defaulterrnoret")]
    pub default_errno: Option<u32>,
    pub architectures: Vec<String>,
    #[serde(rename = "archmap")]
    pub arch_map: Vec<ArchitectureFamily>,
    /// Each is an [`Entry`]. They are read one by one, so that an error can name its entry.
    pub syscalls: Vec<Value>,
}

#[derive(Debug, Deserialize)]
#[serde(expecting = "an object with an architecture")]
pub(super) struct ArchitectureFamily {
    pub architecture: String,
    #[serde(default, rename = "subarchitectures")]
    pub others: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(expecting = "an object with names and an action")]
pub(super) struct Entry {
    /// The older form of `names`.
    #[serde(default)]
    pub name: String,
    #[serde(default)]
    pub names: Vec<String>,
    pub action: String,
    #[serde(rename = "errnoret")]
    pub errno: Option<u32>,
    #[serde(default)]
    pub args: Vec<Argument>,
    #[serde(default)]
    pub includes: Circumstances,
    #[serde(default)]
    pub excludes: Circumstances,
}

/// The hosts and containers that an entry is meant for, or not meant for.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, expecting = "an object with caps, arches or minKernel")]
pub(super) struct Circumstances {
    pub caps: Vec<Capability>,
    pub arches: Vec<String>,
    #[serde(rename = "minkernel")]
    pub min_kernel: Option<KernelVersion>,
}

/// Major and minor version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct KernelVersion(u32, u32);

impl KernelVersion {
    pub(super) fn of_host() -> KernelVersion {
        let release = rustix::system::uname().release().to_string_lossy().into_owned();
        KernelVersion::try_from(release).unwrap_or_default()
    }
}

impl TryFrom<String> for KernelVersion {
    type Error = &'static str;

    fn try_from(text: String) -> Result<KernelVersion, &'static str> {
        let mut numbers = text.trim().split(|character: char| !character.is_ascii_digit()).map(str::parse);
        match (numbers.next(), numbers.next()) {
            (Some(Ok(major)), Some(Ok(minor))) => Ok(KernelVersion(major, minor)),
            _ if text.is_empty() => Ok(KernelVersion::default()),
            _ => Err("minKernel must be a version such as 4.8"),
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(expecting = "an object with index, value and op")]
pub(super) struct Argument {
    #[serde(default)]
    index: u32,
    #[serde(default)]
    value: u64,
    #[serde(default, rename = "valuetwo")]
    second_value: u64,
    op: String,
}

impl Argument {
    pub(super) fn condition(&self) -> Result<Condition, String> {
        if self.index >= ARGUMENT_COUNT {
            return Err(format!("the index {} of an argument must be below {ARGUMENT_COUNT}", self.index));
        }

        let (comparison, value) = match self.op.as_str() {
            "SCMP_CMP_NE" => (Comparison::NotEqual, self.value),
            "SCMP_CMP_LT" => (Comparison::Less, self.value),
            "SCMP_CMP_LE" => (Comparison::AtMost, self.value),
            "SCMP_CMP_EQ" => (Comparison::Equal, self.value),
            "SCMP_CMP_GE" => (Comparison::AtLeast, self.value),
            "SCMP_CMP_GT" => (Comparison::Greater, self.value),
            "SCMP_CMP_MASKED_EQ" => (Comparison::EqualIn(self.value), self.second_value),
            other => return Err(format!("Unknown operator: '{}'", other.escape_debug())),
        };
        Ok(Condition { argument: self.index, comparison, value })
    }
}

/// Reads an action. Docker: its error number is EPERM by default.
pub(super) fn verdict(action: &str, errno: Option<u32>) -> Result<Verdict, String> {
    let errno = errno.unwrap_or(libc::EPERM.cast_unsigned());
    if errno > MAX_ERRNO {
        return Err(format!("the error number {errno} is above {MAX_ERRNO}"));
    }

    match action {
        "SCMP_ACT_KILL" | "SCMP_ACT_KILL_THREAD" => Ok(Verdict::KILL_THREAD),
        "SCMP_ACT_KILL_PROCESS" => Ok(Verdict::KILL_PROCESS),
        "SCMP_ACT_TRAP" => Ok(Verdict::TRAP),
        "SCMP_ACT_ERRNO" => Ok(Verdict::error(errno)),
        "SCMP_ACT_TRACE" => Ok(Verdict::trace(errno)),
        "SCMP_ACT_LOG" => Ok(Verdict::LOG),
        "SCMP_ACT_ALLOW" => Ok(Verdict::ALLOW),
        "SCMP_ACT_NOTIFY" => Err("SCMP_ACT_NOTIFY is not supported".to_owned()),
        other => Err(format!("Unknown syscall action: '{}'", other.escape_debug())),
    }
}

/// A document with its keys in lower case, and without those whose value is null.
pub(super) fn normalized(value: Value) -> Result<Value, String> {
    match value {
        Value::Array(items) => items.into_iter().map(normalized).collect(),
        Value::Object(fields) => {
            let mut result = Map::new();
            for (key, value) in fields.into_iter().filter(|(_, value)| !value.is_null()) {
                let name = key.to_ascii_lowercase();
                if !value.is_string() && !STRUCTURE_KEYS.contains(&name.as_str()) {
                    return Err(format!("it has an unknown key '{}'", key.escape_debug()));
                }
                result.insert(name, normalized(value)?);
            }
            Ok(result.into())
        }
        other => Ok(other),
    }
}

/// Refuses names that no system call or architecture can have. Unknown ones may be newer than our tables.
pub(super) fn check_names<'a>(kind: &str, names: impl IntoIterator<Item = &'a String>) -> Result<(), String> {
    let is_word = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    match names.into_iter().find(|name| !is_word(name)) {
        Some(name) => Err(format!("Unrecognized {kind} '{}'", name.escape_debug())),
        None => Ok(()),
    }
}

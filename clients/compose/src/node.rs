//! A tree of values in which each knows its file and line.

use std::collections::BTreeMap;
use std::time::Duration;

use model::size::parse_bytes_or_number;
use model::time::parse_duration;

use crate::Location;

/// What a value counts against the size limit, in addition to its text.
pub(crate) const NODE_SIZE: usize = 64;
/// What a mapping counts in addition: even one entry allocates a whole node of the tree.
pub(crate) const MAP_SIZE: usize = 1024;

/// The entries of a mapping.
pub type Map = BTreeMap<String, Node>;

/// A value of YAML or JSON.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Value {
    /// `null`, or no value.
    #[default]
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A whole number.
    Int(i64),
    /// Another finite number.
    Float(f64),
    /// A string.
    Text(String),
    /// A sequence.
    List(Vec<Node>),
    /// A mapping.
    Map(Map),
}

/// How a value takes part in merging.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Tag {
    #[default]
    Merge,
    /// `!override`
    Override,
    /// `!reset`
    Reset,
    /// An error was reported for it. It stays as null, so that it isn't also reported as missing.
    Invalid,
}

/// A value with its location. Equality ignores the location.
#[derive(Clone, Debug, Default)]
pub struct Node {
    /// Where the value is written; for an entry of a mapping, the line of its key.
    pub at: Location,
    /// The value.
    pub value: Value,
    pub(crate) tag: Tag,
}

impl PartialEq for Node {
    fn eq(&self, other: &Node) -> bool {
        self.value == other.value
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Value {
        Value::Text(text.to_owned())
    }
}

impl Node {
    /// A value at a location.
    pub fn new(at: &Location, value: Value) -> Node {
        Node { at: at.clone(), value, tag: Tag::Merge }
    }

    /// The entry of a mapping, unless it is null.
    pub fn get(&self, key: &str) -> Option<&Node> {
        self.entry(key).filter(|node| !node.is_null())
    }

    /// The entry at a path of keys, unless it is null.
    pub fn find(&self, path: &[&str]) -> Option<&Node> {
        path.iter().try_fold(self, |node, key| node.get(key))
    }

    /// The deepest value that exists on a path such as `/a/0/b`, `a[0].b` or `/a(0)/b`.
    pub fn nearest(&self, pointer: &str) -> &Node {
        let mut node = self;
        for step in pointer.split(['/', '.', '[', ']', '(', ')']).filter(|step| !step.is_empty()) {
            match node.entry(step).or_else(|| node.items().get(step.parse::<usize>().ok()?)) {
                Some(child) => node = child,
                None => break,
            }
        }
        node
    }

    /// The items of a list; none for other values.
    pub fn items(&self) -> &[Node] {
        if let Value::List(items) = &self.value { items } else { &[] }
    }

    /// The entries of a mapping, sorted and including null ones; none for other values.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &Node)> {
        self.as_map().into_iter().flatten().map(|(key, node)| (key.as_str(), node))
    }

    /// The string, if it is one.
    pub fn as_str(&self) -> Option<&str> {
        if let Value::Text(text) = &self.value { Some(text) } else { None }
    }

    /// The boolean, if it is one.
    pub fn as_bool(&self) -> Option<bool> {
        if let Value::Bool(flag) = self.value { Some(flag) } else { None }
    }

    /// The whole number, if it is one.
    pub fn as_i64(&self) -> Option<i64> {
        if let Value::Int(number) = self.value { Some(number) } else { None }
    }

    /// The number, whole or not, if it is one.
    pub fn as_f64(&self) -> Option<f64> {
        if let Value::Float(number) = self.value {
            Some(number)
        } else {
            self.as_i64().map(|number| number as f64)
        }
    }

    /// The string at a key.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    /// Whether the value at a key is `true`.
    pub fn flag(&self, key: &str) -> bool {
        self.get(key).and_then(Node::as_bool) == Some(true)
    }

    /// The items of the list at a key.
    pub fn list(&self, key: &str) -> &[Node] {
        self.get(key).map_or(&[], Node::items)
    }

    /// The entries of the mapping at a key.
    pub fn map<'a>(&'a self, key: &str) -> impl Iterator<Item = (&'a str, &'a Node)> + use<'a> {
        self.get(key).into_iter().flat_map(Node::entries)
    }

    /// Whether the value is null.
    pub fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    /// The value as a size, such as `64m`, in bytes. `-1` means unlimited.
    pub fn bytes(&self) -> Option<i64> {
        let text = self.scalar()?;
        if text.trim() == "-1" { Some(-1) } else { parse_bytes_or_number(&text)?.try_into().ok() }
    }

    /// The value as a duration, such as `1m30s`. As in Go, it has at most 63 bits of nanoseconds.
    pub fn duration(&self) -> Option<Duration> {
        parse_duration(&self.scalar()?).ok().filter(|duration| i64::try_from(duration.as_nanos()).is_ok())
    }

    /// The value as JSON.
    pub fn to_json(&self) -> serde_json::Value {
        match &self.value {
            Value::Null => serde_json::Value::Null,
            Value::Bool(flag) => (*flag).into(),
            Value::Int(number) => (*number).into(),
            Value::Float(number) => (*number).into(),
            Value::Text(text) => text.as_str().into(),
            Value::List(items) => items.iter().map(Node::to_json).collect(),
            Value::Map(_) => self.entries().map(|(key, node)| (key, node.to_json())).collect(),
        }
    }

    /// A string, number or boolean as text.
    pub(crate) fn scalar(&self) -> Option<String> {
        match &self.value {
            Value::Bool(flag) => Some(flag.to_string()),
            Value::Int(number) => Some(number.to_string()),
            Value::Float(number) => Some(number.to_string()),
            Value::Text(text) => Some(text.clone()),
            Value::Null | Value::List(_) | Value::Map(_) => None,
        }
    }

    pub(crate) fn as_map(&self) -> Option<&Map> {
        if let Value::Map(map) = &self.value { Some(map) } else { None }
    }

    /// The entry of a mapping, even if it is null.
    pub(crate) fn entry(&self, key: &str) -> Option<&Node> {
        self.as_map()?.get(key)
    }

    pub(crate) fn entry_mut(&mut self, key: &str) -> Option<&mut Node> {
        if let Value::Map(map) = &mut self.value { map.get_mut(key) } else { None }
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<Node> {
        if let Value::Map(map) = &mut self.value { map.remove(key) } else { None }
    }

    /// Removes the mapping at a key and returns its entries.
    pub(crate) fn take_map(&mut self, key: &str) -> Map {
        if let Some(Node { value: Value::Map(map), .. }) = self.remove(key) { map } else { Map::new() }
    }

    /// The entries, for a change. Any other value becomes an empty mapping.
    pub(crate) fn make_map(&mut self) -> &mut Map {
        if self.as_map().is_none() {
            self.value = Value::Map(Map::new());
        }
        let Value::Map(map) = &mut self.value else { unreachable!("it was just made a mapping") };
        map
    }

    /// The entry at a key, which gets `default` and this node's location if it is missing.
    pub(crate) fn or_insert(&mut self, key: &str, default: Value) -> &mut Node {
        let default = Node::new(&self.at, default);
        self.make_map().entry(key.to_owned()).or_insert(default)
    }

    /// Sets an entry. An existing one keeps its location.
    pub(crate) fn set(&mut self, key: &str, value: Value) {
        self.or_insert(key, Value::Null).value = value;
    }

    /// Calls a function for each item of a list or value of a mapping.
    pub(crate) fn for_children(&mut self, visit: &mut dyn FnMut(&mut Node)) {
        match &mut self.value {
            Value::List(items) => items.iter_mut().for_each(visit),
            Value::Map(map) => map.values_mut().for_each(visit),
            _ => {}
        }
    }

    /// Replaces the value by null and tags it.
    pub(crate) fn clear(&mut self, tag: Tag) {
        self.value = Value::Null;
        self.tag = tag;
    }

    /// What a copy counts against the size limit.
    pub(crate) fn size(&self) -> usize {
        let content = match &self.value {
            Value::Text(text) => text.len(),
            Value::List(items) => items.iter().map(Node::size).sum(),
            Value::Map(map) => {
                MAP_SIZE + map.iter().map(|(key, node)| key.len() + node.size()).sum::<usize>()
            }
            _ => 0,
        };
        NODE_SIZE + content
    }
}

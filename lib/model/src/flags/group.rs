//! The macros [`flags!`](crate::flags!) and [`shared_flags!`](crate::shared_flags!), and the traits that they implement.

use super::{Flag, FlagValues};

/// Declares a struct of flags. Each field is either a flag or another such struct, whose flags are then included.
///
/// A flag is written `name | alias: Type = "default"`, and its doc comment is its help text. It becomes a field of type
/// [`Setting<Type>`](crate::flags::Setting). A flag without a default has an `Option` type, except that a `bool` is
/// false by default.
///
/// ```
/// use std::time::Duration;
///
/// model::flags! {
///     pub struct ListenFlags {
///         /// Port to listen on.
///         port: u16 = "5050",
///     }
///
///     pub struct Flags {
///         listen: ListenFlags,
///         /// Time after which an offer expires.
///         offer_timeout | offer_lifetime: Option<Duration>,
///     }
/// }
///
/// let mut flags = Flags::default();
/// flags.offer_timeout.set("2mins");
/// assert_eq!(flags.listen.port.get(), Ok(5050));
/// assert_eq!(flags.offer_timeout.get(), Ok(Some(Duration::from_secs(120))));
/// ```
///
/// A misspelt name doesn't compile:
///
/// ```compile_fail,E0609
/// model::flags! {
///     pub struct Flags {
///         /// Exit if a checkpoint is corrupt.
///         strict: bool,
///     }
/// }
///
/// let _ = Flags::default().strikt.get();
/// ```
#[macro_export]
macro_rules! flags {
    ($(
        $(#[$meta:meta])*
        $vis:vis struct $group:ident {
            $($(#[doc = $help:literal])* $name:ident $(| $alias:ident)*: $type:ty $(= $default:literal)?,)*
        }
    )*) => {$(
        $(#[$meta])*
        #[allow(missing_docs)] // The fields' comments are help texts, not Markdown.
        $vis struct $group {
            $($vis $name: <$type as $crate::flags::Member>::Field,)*
        }

        impl $crate::flags::Member for $group {
            type Field = $group;

            fn declare(_: $crate::flags::Flag, table: &mut Vec<$crate::flags::Flag>) {
                $(<$type as $crate::flags::Member>::declare(
                    $crate::flags::Flag {
                        name: stringify!($name),
                        form: $crate::flags::FlagType::Text,
                        default: None $(.or(Some($default)))?,
                        help: concat!($($help),*),
                        aliases: &[$(stringify!($alias)),*],
                    },
                    table,
                );)*
            }

            fn read(_: &'static str, _: Option<&'static str>, values: &$crate::flags::FlagValues) -> $group {
                $group {
                    $($name: <$type as $crate::flags::Member>::read(
                        stringify!($name),
                        None $(.or(Some($default)))?,
                        values,
                    ),)*
                }
            }

            fn write(group: &$group, values: &mut $crate::flags::FlagValues) {
                $(<$type as $crate::flags::Member>::write(&group.$name, values);)*
            }
        }

        impl $crate::flags::FlagGroup for $group {
            fn table() -> &'static [$crate::flags::Flag] {
                static TABLE: ::std::sync::OnceLock<Vec<$crate::flags::Flag>> = ::std::sync::OnceLock::new();
                TABLE.get_or_init(|| {
                    let mut table = Vec::new();
                    let unused = $crate::flags::Flag::new("", $crate::flags::FlagType::Text, None, "");
                    <$group as $crate::flags::Member>::declare(unused, &mut table);
                    table
                })
            }
        }

        impl From<&$crate::flags::FlagValues> for $group {
            fn from(values: &$crate::flags::FlagValues) -> $group {
                <$group as $crate::flags::Member>::read("", None, values)
            }
        }

        impl Default for $group {
            fn default() -> $group {
                $group::from(&$crate::flags::FlagValues::default())
            }
        }
    )*};
}

/// Declares the help, type and default of flags that several structs have. Each becomes a type for a field in
/// [`flags!`](crate::flags!), which gives the flag its name and may give it aliases or another default.
///
/// ```
/// model::shared_flags! {
///     /// Port to listen on.
///     pub Port: u16,
/// }
///
/// model::flags! {
///     pub struct Flags {
///         port: Port = "5050",
///     }
/// }
///
/// assert_eq!(Flags::default().port.get(), Ok(5050));
/// ```
#[macro_export]
macro_rules! shared_flags {
    ($($(#[doc = $help:literal])* $vis:vis $name:ident: $type:ty $(= $default:literal)?,)*) => {$(
        #[allow(missing_docs)] // The comment is a help text, not Markdown.
        $vis enum $name {}

        impl $crate::flags::Member for $name {
            type Field = <$type as $crate::flags::Member>::Field;

            fn declare(flag: $crate::flags::Flag, table: &mut Vec<$crate::flags::Flag>) {
                let default = flag.default $(.or(Some($default)))?;
                let flag = $crate::flags::Flag { default, help: concat!($($help),*), ..flag };
                <$type as $crate::flags::Member>::declare(flag, table);
            }

            fn read(
                name: &'static str,
                default: Option<&'static str>,
                values: &$crate::flags::FlagValues,
            ) -> Self::Field {
                <$type as $crate::flags::Member>::read(name, default $(.or(Some($default)))?, values)
            }

            fn write(field: &Self::Field, values: &mut $crate::flags::FlagValues) {
                <$type as $crate::flags::Member>::write(field, values);
            }
        }
    )*};
}

/// A struct declared with [`flags!`](crate::flags!).
pub trait FlagGroup: Member<Field = Self> + for<'a> From<&'a FlagValues> {
    /// All flags in the order of declaration. A flag that is declared more than once, such as through two groups that
    /// include a third, is listed once, with its first help text.
    fn table() -> &'static [Flag];

    /// The default values of all flags.
    fn defaults() -> FlagValues {
        FlagValues::defaults(Self::table())
    }

    /// The current values of all flags.
    fn values(&self) -> FlagValues {
        let mut values = Self::defaults();
        Self::write(self, &mut values);
        values
    }
}

/// A type that can follow a field's name in [`flags!`](crate::flags!): the type of a flag's value, or a group, which
/// ignores the field's name and default. Only the macro calls these functions.
#[doc(hidden)]
pub trait Member {
    type Field;

    /// Adds the member's flags to `table`.
    fn declare(flag: Flag, table: &mut Vec<Flag>);

    fn read(name: &'static str, default: Option<&'static str>, values: &FlagValues) -> Self::Field;

    /// Copies the values that were given into `values`.
    fn write(field: &Self::Field, values: &mut FlagValues);
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    crate::flags! {
        struct Shared {
            /// Port to
            /// listen on.
            port | door: u16 = "5050",
        }

        struct Outer {
            shared: Shared,
            /// State directory.
            work_dir: Option<PathBuf>,
            /// Strict.
            strict: bool,
            again: Shared,
        }
    }

    #[test]
    fn flag_groups_are_flattened_into_one_table() {
        let row = |flag: &Flag| {
            format!("{} {:?} {:?} {:?} {}", flag.name, flag.aliases, flag.form, flag.default, flag.help)
        };
        let expected = [
            r#"port ["door"] Number Some("5050") Port to listen on."#,
            "work_dir [] Path None State directory.",
            r#"strict [] Bool Some("false") Strict."#,
        ];
        assert_eq!(Outer::table().iter().map(row).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn values_are_parsed_on_access_and_errors_name_the_flag() {
        let mut flags = Outer::default();
        assert_eq!(flags.shared.port.get(), Ok(5050));
        assert_eq!(flags.strict.get(), Ok(false));
        assert_eq!(flags.work_dir.required().unwrap_err().flag, "work_dir");
        flags.shared.port.set(70_000);
        let flags = Outer::from(&flags.values());
        assert!(flags.again.port.is_given() && !flags.strict.is_given());
        let message = flags.again.port.get().unwrap_err().to_string();
        assert_eq!(message, "--port=70000: expected a number in range");
    }
}

//! How each type in the table of settings is read, applied and shown.
//!
//! A typed field of `ConfigOverrides` refuses an invalid value as soon as it is read. An [`Unparsed`] field keeps the
//! text, and an invalid one becomes a fault of the loaded configuration.

use std::any::Any;
use std::ffi::OsStr;
use std::fmt::{self, Display};
use std::path::PathBuf;
use std::str::FromStr;

use serde::Deserialize as _;
use serde::de::{DeserializeOwned, Error as _};
use starling_api::internal::secrets::is_secret;
use toml::Spanned;
use toml::de::{DeValue, Error as TomlError, ValueDeserializer};

use super::{ByteSize, HttpAddress, Key, LogFormat, NodeName, Profile};

/// Separates the values of a repeatable key in an [`Unparsed`].
const SEPARATOR: &str = "\n";

/// The text of a setting, as its flag takes it. A repeatable setting has one value on each line.
///
/// It is parsed only if nothing overrides it, and `config show` prints it even if it is invalid.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Unparsed(Option<String>);

impl From<&str> for Unparsed {
    fn from(text: &str) -> Self {
        Self(Some(text.to_owned()))
    }
}

impl fmt::Debug for Unparsed {
    /// Omits the text, which can hold a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_set() { "Some(..)" } else { "None" })
    }
}

/// A field of `ConfigOverrides`. Each error is the reason for which a value is invalid.
pub(super) trait Field: Any {
    fn is_set(&self) -> bool;

    /// Takes the value of one flag.
    fn add(&mut self, key: &Key, value: &OsStr) -> Result<(), String>;

    /// Takes the text of a variable, which may hold several values.
    fn add_all(&mut self, key: &Key, text: &OsStr) -> Result<(), String> {
        self.add(key, text)
    }

    /// Takes the value from the configuration file.
    fn read(&mut self, key: &Key, value: Spanned<DeValue<'_>>) -> Result<(), TomlError>;
}

/// The relation of a field of `ConfigOverrides` to its field `T` in `Config`.
pub(super) trait Resolve<T> {
    /// Replaces the default in `effective`, or returns the reason for which the value is invalid.
    fn apply(&self, effective: &mut T) -> Result<(), String>;

    /// The values to show, which may hold secrets.
    fn texts(&self, effective: &T) -> Vec<String>;
}

/// A type of which a setting has one value.
trait Scalar: Clone + DeserializeOwned + 'static {
    fn parse(text: &OsStr) -> Result<Self, String>;
    fn text(&self) -> String;
}

macro_rules! scalars {
    ($($type:ty),+) => {$(
        impl Scalar for $type {
            fn parse(text: &OsStr) -> Result<Self, String> {
                parse(utf8(text)?)
            }

            fn text(&self) -> String {
                self.to_string()
            }
        }
    )+};
}

scalars!(bool, String, NodeName, HttpAddress, Profile, ByteSize, LogFormat);

impl Scalar for PathBuf {
    fn parse(text: &OsStr) -> Result<Self, String> {
        Ok(text.into())
    }

    fn text(&self) -> String {
        self.display().to_string()
    }
}

impl<T: Scalar> Field for Option<T> {
    fn is_set(&self) -> bool {
        self.is_some()
    }

    fn add(&mut self, _: &Key, value: &OsStr) -> Result<(), String> {
        *self = Some(T::parse(value)?);
        Ok(())
    }

    fn read(&mut self, _: &Key, value: Spanned<DeValue<'_>>) -> Result<(), TomlError> {
        *self = Some(T::deserialize(ValueDeserializer::from(value))?);
        Ok(())
    }
}

impl<T: Scalar> Resolve<T> for Option<T> {
    fn apply(&self, effective: &mut T) -> Result<(), String> {
        if let Some(value) = self {
            effective.clone_from(value);
        }
        Ok(())
    }

    fn texts(&self, effective: &T) -> Vec<String> {
        vec![effective.text()]
    }
}

impl<T: Scalar> Resolve<Self> for Option<T> {
    fn apply(&self, effective: &mut Self) -> Result<(), String> {
        effective.clone_from(self);
        Ok(())
    }

    fn texts(&self, effective: &Self) -> Vec<String> {
        effective.iter().map(T::text).collect()
    }
}

impl Field for Vec<String> {
    fn is_set(&self) -> bool {
        !self.is_empty()
    }

    fn add(&mut self, _: &Key, value: &OsStr) -> Result<(), String> {
        self.push(utf8(value)?.to_owned());
        Ok(())
    }

    fn add_all(&mut self, _: &Key, text: &OsStr) -> Result<(), String> {
        self.extend(utf8(text)?.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned));
        Ok(())
    }

    fn read(&mut self, _: &Key, value: Spanned<DeValue<'_>>) -> Result<(), TomlError> {
        *self = Self::deserialize(ValueDeserializer::from(value))?;
        Ok(())
    }
}

impl Resolve<Self> for Vec<String> {
    fn apply(&self, effective: &mut Self) -> Result<(), String> {
        effective.clone_from(self);
        Ok(())
    }

    fn texts(&self, effective: &Self) -> Vec<String> {
        effective.clone()
    }
}

impl Field for Unparsed {
    fn is_set(&self) -> bool {
        self.0.is_some()
    }

    fn add(&mut self, key: &Key, value: &OsStr) -> Result<(), String> {
        let value = utf8(value)?;
        self.0 = Some(match &self.0 {
            Some(earlier) if key.is_repeatable() => format!("{earlier}{SEPARATOR}{value}"),
            _ => value.to_owned(),
        });
        Ok(())
    }

    fn read(&mut self, key: &Key, value: Spanned<DeValue<'_>>) -> Result<(), TomlError> {
        self.0 = match value.into_inner() {
            DeValue::String(text) => Some(text.into_owned()),
            DeValue::Integer(number) => Some(number.to_string()),
            DeValue::Boolean(flag) => Some(flag.to_string()),
            DeValue::Array(items) if key.is_repeatable() => {
                let texts: Option<Vec<&str>> = items.iter().map(|item| item.get_ref().as_str()).collect();
                let texts = texts.ok_or_else(|| TomlError::custom("expected a list of strings"))?;
                (!texts.is_empty()).then(|| texts.join(SEPARATOR))
            }
            _ => return Err(TomlError::custom("expected a string, an integer or a boolean")),
        };
        Ok(())
    }
}

/// The type in `Config` of a setting that is given as an [`Unparsed`].
trait FromText: Sized {
    fn from_text(text: &str) -> Result<Self, String>;
}

impl<T: FromStr<Err: Display>> FromText for Option<T> {
    fn from_text(text: &str) -> Result<Self, String> {
        parse(text).map(Some)
    }
}

impl FromText for bool {
    fn from_text(text: &str) -> Result<Self, String> {
        parse(text)
    }
}

impl FromText for Vec<PathBuf> {
    fn from_text(text: &str) -> Result<Self, String> {
        let paths = Self::from_iter(text.split(SEPARATOR).map(PathBuf::from));
        // Each line of a secret would otherwise get an error of its own.
        if paths.iter().any(|path| is_secret(path)) {
            return Err("put the secret into a file, and give that file's path".to_owned());
        }
        Ok(paths)
    }
}

impl<T: FromText> Resolve<T> for Unparsed {
    fn apply(&self, effective: &mut T) -> Result<(), String> {
        if let Some(text) = &self.0 {
            *effective = T::from_text(text)?;
        }
        Ok(())
    }

    fn texts(&self, _: &T) -> Vec<String> {
        self.0.iter().map(|text| text.replace(SEPARATOR, " ")).collect()
    }
}

pub(super) fn utf8(text: &OsStr) -> Result<&str, String> {
    text.to_str().ok_or_else(|| "it is not UTF-8".to_owned())
}

fn parse<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error: T::Err| error.to_string())
}

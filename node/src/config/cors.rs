//! Parsing of the CORS allow list: the web origins whose pages may call the API.

use std::str::FromStr;

/// A list of exact origins, each as a browser sends it: `https://app.example.org` or `http://localhost:8080`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origins(pub(crate) Vec<String>);

impl FromStr for Origins {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let given = text.split([',', '\n']).map(str::trim).filter(|origin| !origin.is_empty());
        given.map(origin).collect::<Result<_, _>>().map(Self)
    }
}

/// Normalises an origin: lower case, without a default port or a final slash.
fn origin(text: &str) -> Result<String, String> {
    let wrong = || {
        format!(
            "{text} is not an exact origin; write it as https://HOST[:PORT], without a path or a wildcard"
        )
    };
    let lower = text.to_ascii_lowercase();
    let (scheme, rest) = lower.split_once("://").ok_or_else(wrong)?;
    let default_port = match scheme {
        "http" => ":80",
        "https" => ":443",
        _ => return Err(wrong()),
    };
    let authority = rest.strip_suffix('/').unwrap_or(rest);
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    if authority.is_empty() || authority.starts_with(':') || !authority.bytes().all(is_plain) {
        return Err(wrong());
    }
    Ok(format!("{scheme}://{}", authority.strip_suffix(default_port).unwrap_or(authority)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_exact_and_normalised() {
        let origins: Origins =
            "https://App.example.org:443/\nhttp://localhost:8080, http://[::1]".parse().unwrap();
        assert_eq!(origins.0, ["https://app.example.org", "http://localhost:8080", "http://[::1]"]);
        for wrong in
            ["*", "null", "https://*.example.org", "app.example.org", "https://a/b", "file://", "https://"]
        {
            assert!(wrong.parse::<Origins>().is_err(), "{wrong}");
        }
    }
}

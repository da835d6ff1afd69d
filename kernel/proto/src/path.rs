//! Paths of nodes.

use core::fmt;

use crate::limits::{
    PATH_BYTES_MAX, SHORT_NAME_BYTES_MAX, SHORT_PATH_BYTES_MAX, SHORT_PATH_DEPTH_MAX,
};

/// A valid, absolute path such as `/` or `/a/b`. It has no empty, `.` or `..` components, no
/// control characters and no trailing slash. The rules are those of ZooKeeper.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodePath(Box<str>);

/// The reason why a path is invalid.
#[derive(
    Clone, Debug, PartialEq, Eq, thiserror::Error, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
pub enum PathError {
    #[error("a path must begin with '/'")]
    NotAbsolute,
    /// The path ends with a slash, or has two in a row.
    #[error("a path must not have an empty component")]
    EmptyComponent,
    #[error("a path must not have '.' or '..' as a component")]
    RelativeComponent,
    #[error("a path must not contain control characters")]
    ControlCharacter,
    #[error("a path can have at most {PATH_BYTES_MAX} bytes")]
    TooLong,
}

impl NodePath {
    #[must_use]
    pub fn root() -> Self {
        Self("/".into())
    }

    pub fn parse(text: &str) -> Result<Self, PathError> {
        Self::check(text).map(|()| Self(text.into()))
    }

    /// Checks a path without allocating one.
    pub fn check(text: &str) -> Result<(), PathError> {
        let Some(rest) = text.strip_prefix('/') else {
            return Err(PathError::NotAbsolute);
        };
        if text.len() > PATH_BYTES_MAX {
            return Err(PathError::TooLong);
        }
        if rest.is_empty() {
            return Ok(());
        }
        names(rest).try_for_each(check_name)
    }

    /// Returns whether the path has at most 1,024 bytes, and 32 components of 255 bytes each.
    /// Mounts and the nodes that plugins create have such paths. Below feature level 2, all nodes
    /// do.
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.0.len() <= SHORT_PATH_BYTES_MAX
            && names(&self.0).count() <= SHORT_PATH_DEPTH_MAX + 1
            && names(&self.0).all(|name| name.len() <= SHORT_NAME_BYTES_MAX)
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    #[must_use]
    pub fn is_root(&self) -> bool {
        self.0.len() == 1
    }

    /// Returns the parent's path, or `None` for the root.
    #[must_use]
    pub fn parent(&self) -> Option<Self> {
        self.split_last().map(|(parent, _)| Self(parent.into()))
    }

    /// Returns the last component, or an empty string for the root.
    #[must_use]
    pub fn name(&self) -> &str {
        self.split_last().map_or("", |(_, name)| name)
    }

    /// Returns the parent's path and the last component, or `None` for the root.
    #[must_use]
    pub fn split_last(&self) -> Option<(&str, &str)> {
        split_last(&self.0)
    }

    pub fn components(&self) -> impl Iterator<Item = &str> {
        self.0.split('/').filter(|name| !name.is_empty())
    }

    /// Returns the path of a child.
    ///
    /// # Errors
    ///
    /// The name is not a valid component, or the path would be too long.
    pub fn child(&self, name: &str) -> Result<Self, PathError> {
        let mut text = String::with_capacity(self.0.len() + 1 + name.len());
        if !self.is_root() {
            text.push_str(&self.0);
        }
        text.push('/');
        text.push_str(name);
        Self::parse(&text)
    }

    /// Returns the path `relative` below this one, or this path if `relative` is empty. `relative`
    /// has components joined by `/`, without a leading slash.
    pub fn join(&self, relative: &str) -> Result<Self, PathError> {
        match (relative.is_empty(), self.is_root()) {
            (true, _) => Ok(self.clone()),
            (false, true) => Self::parse(&format!("/{relative}")),
            (false, false) => Self::parse(&[self.as_str(), "/", relative].concat()),
        }
    }

    /// Returns whether `other` is this path or below it.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        self.is_root()
            || other
                .0
                .strip_prefix(&*self.0)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

/// Returns the parent's path and the last component of a valid path, or `None` for the root.
#[must_use]
pub fn split_last(path: &str) -> Option<(&str, &str)> {
    let slash = path.bytes().rposition(|byte| byte == b'/')?;
    let (parent, name) = (path.get(..slash)?, path.get(slash + 1..)?);
    if name.is_empty() {
        return None;
    }
    Some((if parent.is_empty() { "/" } else { parent }, name))
}

/// Splits at each slash. Names are short, so that the search of `str::split` would cost more than it
/// saves.
fn names(path: &str) -> impl Iterator<Item = &[u8]> {
    path.as_bytes().split(|&byte| byte == b'/')
}

fn check_name(name: &[u8]) -> Result<(), PathError> {
    let is_printable = |byte: &u8| matches!(byte, b' '..=b'~');
    match name {
        b"" => Err(PathError::EmptyComponent),
        b"." | b".." => Err(PathError::RelativeComponent),
        _ if name.iter().all(is_printable) => Ok(()),
        _ if String::from_utf8_lossy(name).contains(char::is_control) => {
            Err(PathError::ControlCharacter)
        }
        _ => Ok(()),
    }
}

impl core::str::FromStr for NodePath {
    type Err = PathError;

    fn from_str(text: &str) -> Result<Self, PathError> {
        Self::parse(text)
    }
}

impl fmt::Display for NodePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for NodePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_what_zookeeper_accepts() {
        for text in ["/", "/a", "/a/b", "/ünï/…", "/a b"] {
            assert_eq!(
                NodePath::parse(text).map(|path| path.to_string()),
                Ok(text.to_owned())
            );
        }
    }

    #[test]
    fn refuses_each_kind_of_bad_path() {
        for (text, error) in [
            ("", PathError::NotAbsolute),
            ("a", PathError::NotAbsolute),
            ("/a/", PathError::EmptyComponent),
            ("//a", PathError::EmptyComponent),
            ("/a/./b", PathError::RelativeComponent),
            ("/..", PathError::RelativeComponent),
            ("/a\u{0}", PathError::ControlCharacter),
        ] {
            assert_eq!(NodePath::parse(text), Err(error), "{text:?}");
        }
    }

    #[test]
    fn limits_hold_at_the_cap_and_one_above() {
        use crate::limits::{NAME_BYTES_MAX, PATH_DEPTH_MAX};
        let name = |bytes| format!("/{}", "n".repeat(bytes));
        let is_short = |text: String| NodePath::parse(&text).map(|path| path.is_short());
        assert_eq!(is_short(name(NAME_BYTES_MAX)), Ok(false));
        assert_eq!(is_short(name(NAME_BYTES_MAX + 1)), Err(PathError::TooLong));
        assert_eq!(is_short("/d".repeat(PATH_DEPTH_MAX)), Ok(false));
        let too_deep = "/d".repeat(PATH_DEPTH_MAX + 1);
        assert_eq!(is_short(too_deep), Err(PathError::TooLong));

        assert_eq!(is_short(name(SHORT_NAME_BYTES_MAX)), Ok(true));
        assert_eq!(is_short(name(SHORT_NAME_BYTES_MAX + 1)), Ok(false));
        assert_eq!(is_short("/d".repeat(SHORT_PATH_DEPTH_MAX)), Ok(true));
        assert_eq!(is_short("/d".repeat(SHORT_PATH_DEPTH_MAX + 1)), Ok(false));
        let longest = name(SHORT_NAME_BYTES_MAX).repeat(4);
        assert_eq!(longest.len(), SHORT_PATH_BYTES_MAX);
        assert_eq!(is_short(format!("{longest}/n")), Ok(false));
        assert_eq!(is_short(longest), Ok(true));
    }

    #[test]
    fn containment_is_by_component() {
        let path = |text| NodePath::parse(text).expect("a valid path");
        assert!(path("/a").contains(&path("/a")));
        assert!(path("/a").contains(&path("/a/b")));
        assert!(!path("/a").contains(&path("/ab")));
        assert!(path("/").contains(&path("/ab")));
    }
}

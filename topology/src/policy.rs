//! Policies of rooms for their paths. A policy is a constraint: it excludes paths and does not
//! change their cost.

use std::{collections::BTreeSet, fmt};

use crate::graph::{Country, Node};
pub use crate::traffic::{Media, Mode, Traffic};

/// Most policy classes of a backbone at one time. Each has its own paths in every route table.
// limit: policy classes | backbone: classes | A new combination of mode and countries is refused
pub const MAX_CLASSES: usize = 64;

/// A policy class. Rooms of one class have the same paths.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Class {
    /// Sets the latency budget.
    pub mode: Mode,
    /// The countries that tracks may cross; empty for all.
    pub residency: BTreeSet<Country>,
}

impl Class {
    /// Whether paths of this class may begin at, cross or end at a relay. A relay of unknown
    /// country is allowed only if there is no restriction.
    pub fn allows(&self, node: &Node) -> bool {
        self.residency.is_empty() || node.country.is_some_and(|c| self.residency.contains(&c))
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mode = match self.mode {
            Mode::Interactive => "interactive",
            Mode::Lecture => "lecture",
            Mode::Broadcast => "broadcast",
        };
        f.write_str(mode)?;
        for (place, country) in self.residency.iter().enumerate() {
            f.write_str(if place == 0 { " within " } else { ", " })?;
            f.write_str(&String::from_utf8_lossy(country))?;
        }
        Ok(())
    }
}

/// A new class would exceed [`MAX_CLASSES`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the policy class \"{class}\" would exceed the limit of {limit}")]
pub struct TooManyClasses {
    /// The new class.
    pub class: Class,
    /// [`MAX_CLASSES`].
    pub limit: usize,
}

/// The classes in use, by number. Number 0 is always the default class.
#[derive(Debug, Clone)]
pub struct Classes(Vec<Option<Class>>);

impl Default for Classes {
    fn default() -> Classes {
        Classes(vec![Some(Class::default())])
    }
}

impl Classes {
    /// The number of a class. A new class gets the lowest free one.
    pub fn number(&mut self, class: &Class) -> Result<u8, TooManyClasses> {
        if let Some((number, _)) = self.iter().find(|(_, known)| *known == class) {
            return Ok(number);
        }
        let free = self.0.iter().position(Option::is_none);
        let number = free.unwrap_or(self.0.len()) as u8;
        self.set(number, class)?;
        Ok(number)
    }

    /// Sets the class of a number that another controller assigned. Returns whether anything
    /// changed.
    pub fn set(&mut self, number: u8, class: &Class) -> Result<bool, TooManyClasses> {
        let at = usize::from(number);
        if at >= MAX_CLASSES {
            let (class, limit) = (class.clone(), MAX_CLASSES);
            return Err(TooManyClasses { class, limit });
        }
        self.0.resize(self.0.len().max(at + 1), None);
        Ok(self.0[at].replace(class.clone()).as_ref() != Some(class))
    }

    /// Frees a number, unless it is that of the default class. Returns whether it was in use.
    pub fn remove(&mut self, number: u8) -> bool {
        let class = self.0.get_mut(usize::from(number)).filter(|_| number > 0);
        class.and_then(Option::take).is_some()
    }

    /// The class with this number.
    pub fn get(&self, number: u8) -> Option<&Class> {
        self.0.get(usize::from(number))?.as_ref()
    }

    /// All classes and their numbers, in order.
    pub fn iter(&self) -> impl Iterator<Item = (u8, &Class)> {
        let numbered = self.0.iter().enumerate();
        numbered.filter_map(|(n, class)| Some((n as u8, class.as_ref()?)))
    }
}

#[cfg(test)]
mod tests {
    use longspan_proto::wire::Role;

    use super::*;

    #[test]
    fn a_class_above_the_limit_is_refused() {
        let mut classes = Classes::default();
        assert_eq!(classes.number(&Class::default()), Ok(0));
        let within = |n: u8| Class {
            mode: Mode::Lecture,
            residency: [[b'A', n]].into(),
        };
        for n in 1..64 {
            assert_eq!(classes.number(&within(n)), Ok(n));
        }
        assert_eq!(classes.number(&within(7)), Ok(7), "a known class");
        let refused = classes.number(&within(b'Z')).unwrap_err().to_string();
        assert_eq!(
            refused,
            "the policy class \"lecture within AZ\" would exceed the limit of 64"
        );
        assert_eq!(classes.iter().count(), MAX_CLASSES);
        assert!(classes.remove(7) && !classes.remove(7) && !classes.remove(0));
        assert_eq!(classes.number(&within(b'Z')), Ok(7));
    }

    #[test]
    fn classes_can_be_set_by_number_in_any_order() {
        let mut classes = Classes::default();
        let lecture = Class {
            mode: Mode::Lecture,
            ..Class::default()
        };
        assert_eq!(classes.set(3, &lecture), Ok(true));
        assert_eq!(classes.set(3, &lecture), Ok(false));
        assert_eq!(classes.get(3), Some(&lecture));
        assert_eq!(classes.get(2), None);
        assert!(classes.set(64, &lecture).is_err());
    }

    #[test]
    fn a_relay_of_unknown_country_is_allowed_only_without_a_restriction() {
        let at = |country| Node {
            country,
            ..Node::new(Role::Relay)
        };
        let within = Class {
            residency: [*b"CN", *b"HK"].into(),
            ..Class::default()
        };
        assert!(within.allows(&at(Some(*b"HK"))));
        assert!(!within.allows(&at(Some(*b"SG"))));
        assert!(!within.allows(&at(None)));
        assert!(Class::default().allows(&at(None)));
    }
}

//! A committed list of names, and its comparison with the names that the product has.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

/// If this is set, new names are added to the lists instead of failing the tests. No name is ever removed.
const ADD: &str = "LONGSPAN_TEST_ADD";

pub type Names = BTreeSet<String>;

/// One of the files in `lists/`.
pub struct List {
    path: PathBuf,
    pub names: Names,
    /// Prefixes of names that appear in some runs only, for example after a failed move: the file of the same
    /// name in `lists/optional/`.
    optional: Names,
}

impl List {
    pub fn open(name: &str) -> List {
        let lists = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/promises/lists");
        let path = lists.join(name);
        let text = fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
        let optional = fs::read_to_string(lists.join("optional").join(name)).unwrap_or_default();
        let [names, optional] = [text, optional].map(|it| it.lines().map(str::to_owned).collect());
        List {
            path,
            names,
            optional,
        }
    }

    /// Whether every listed name was found.
    pub fn is_in(&self, found: &Names) -> bool {
        self.names.is_subset(found)
    }

    /// `Err` has the names that are listed but were not found, and those that were found but are not listed.
    pub fn compare(&self, found: &Names) -> Result<(), String> {
        self.compare_or_add(found, env::var_os(ADD).is_some())
    }

    pub fn compare_or_add(&self, found: &Names, adds: bool) -> Result<(), String> {
        let path = self.path.display();
        let lines = |names: &Names| -> String { names.iter().flat_map(|it| [it, "\n"]).collect() };
        let missing = &self.names - found;
        let mut new = found - &self.names;
        new.retain(|name| !self.optional.iter().any(|it| name.starts_with(it)));
        let mut problems = String::new();
        if !missing.is_empty() {
            problems += &format!(
                "Users rely on these names, which are gone:\n{}Keep them, as aliases if necessary. To remove one, explain \
                 why in docs/decisions and delete it from {path}.\n",
                lines(&missing)
            );
        }
        if !new.is_empty() && adds {
            fs::write(&self.path, lines(&(&self.names | &new))).expect("the list is writable");
        } else if !new.is_empty() {
            problems += &format!(
                "These names are not in {path}:\n{}Add them with `{ADD}=1 dev/test promises`. A name that appears in some \
                 runs only belongs in lists/optional/.\n",
                lines(&new)
            );
        }
        problems.is_empty().then_some(()).ok_or(problems)
    }
}

#[test]
fn a_new_name_fails_until_it_is_added_and_adding_removes_nothing() {
    let names = |text: &str| -> Names { text.split(' ').map(str::to_owned).collect() };
    let file = tempfile::NamedTempFile::new().expect("a file");
    let list = List {
        path: file.path().to_owned(),
        names: names("kept old"),
        optional: names("rare"),
    };
    assert_eq!(list.compare_or_add(&names("kept old"), false), Ok(()));
    assert_eq!(list.compare_or_add(&names("kept old rare"), false), Ok(()));
    let unlisted = list.compare_or_add(&names("kept old new"), false);
    assert!(unlisted.is_err_and(|why| why.contains(":\nnew\n")));
    let missing = list.compare_or_add(&names("kept new rare"), true);
    assert!(missing.is_err_and(|why| why.contains(":\nold\n")));
    let written = fs::read_to_string(file.path()).expect("the list");
    assert_eq!(written, "kept\nnew\nold\n");
}

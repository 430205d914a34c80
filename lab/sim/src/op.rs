//! Operations on a world. Each says when, on what and for how long, so that others can be removed without changing
//! it.

use std::{fmt, str::FromStr, time::Duration};

use crate::Rng;

/// The kind of an operation. Its numbers are taken modulo the number of nodes, links or streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// The publisher of stream `a` leaves, and returns at the end.
    Publish,
    /// A viewer of stream `b` comes to edge `a`, and leaves at the end.
    View,
    /// All catalogs get another frame.
    ExtendCatalogs,
    /// Link `a` loses everything.
    Cut,
    /// Link `a` loses everything from side `b`.
    CutOneWay,
    /// Link `a` is degraded.
    Degrade,
    /// Node `a` is killed, and started at the end.
    Kill,
    /// Node `a` is stopped, and continued at the end.
    Stop,
    /// An operator drains relay `a`. If it is empty 10 s later it is killed, and started at the end.
    Drain,
    /// Relay `a` announces that it will close, is killed 5 s later, and started at the end.
    Close,
    /// Regions are divided in two, as `a` decides; links between the two parts lose everything.
    Partition,
    /// Controller `a` is killed.
    KillController,
    /// Controller `a` is stopped.
    StopController,
    /// The store cannot be reached.
    LoseStore,
    /// Nodes get wrong tables, as `a` decides, and right ones at the end. With static tables only.
    WrongTables,
    /// Side `b` of link `a` suspects it. With static tables only.
    Suspect,
    /// An operator gives the room of stream `a` another residency, as `b` decides.
    Confine,
    /// The country of node `a` is cut off from all others and from the controllers.
    CloseBorder,
    /// Node `a`, which is behind a closed border, reaches the controllers; if `b` is odd, also its neighbours.
    SlipThrough,
    /// The disk of relay `a` hangs.
    HangDisk,
    /// The store is emptied if `a` is odd, else restored; controllers restart if `b` is odd. It is accepted at the end.
    ReplaceStore,
    /// An operator confines the room of stream `a` to the country of node `b`, and undoes that.
    Misconfine,
    /// An operator drains relay `a`, and undoes that.
    Misdrain,
    /// A further publisher of stream `a` comes to edge `b`, and leaves at the end. The quotient of `b` is its identity.
    Teach,
    /// A user comes to edge `b` for the room of stream `a`, and leaves at the end. The quotient of `b` is her identity; 0 is the teacher.
    Attend,
    /// A teacher at edge `b` bans an identity in that room. The numbers are those of [`Attend`](Action::Attend).
    Ban,
    /// An operator does.
    OperatorBan,
    /// A teacher at edge `b` ends the room of stream `a`.
    End,
    /// An operator does.
    OperatorEnd,
    /// An operator creates it for the next class.
    Create,
}

const NAMES: [(Action, &str); 30] = [
    (Action::Publish, "publish"),
    (Action::View, "view"),
    (Action::ExtendCatalogs, "say"),
    (Action::Cut, "cut"),
    (Action::CutOneWay, "cut-one-way"),
    (Action::Degrade, "brown"),
    (Action::Kill, "kill"),
    (Action::Stop, "stop"),
    (Action::Drain, "drain"),
    (Action::Close, "close"),
    (Action::Partition, "partition"),
    (Action::KillController, "kill-controller"),
    (Action::StopController, "stop-controller"),
    (Action::LoseStore, "lose-store"),
    (Action::WrongTables, "false-tables"),
    (Action::Suspect, "suspect"),
    (Action::Confine, "confine"),
    (Action::CloseBorder, "close-border"),
    (Action::SlipThrough, "slip-through"),
    (Action::HangDisk, "hang-disk"),
    (Action::ReplaceStore, "replace-store"),
    (Action::Misconfine, "misconfine"),
    (Action::Misdrain, "misdrain"),
    (Action::Teach, "teach"),
    (Action::Attend, "attend"),
    (Action::Ban, "ban"),
    (Action::OperatorBan, "operator-ban"),
    (Action::End, "end"),
    (Action::OperatorEnd, "operator-end"),
    (Action::Create, "create"),
];

/// An operation that begins at `at` and ends `for_` later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Op {
    /// When it begins, from the time at which the world has settled.
    pub at: Duration,
    /// How long it lasts.
    pub for_: Duration,
    /// What is done.
    pub action: Action,
    /// Its object, see [`Action`].
    pub a: u64,
    /// Its second object.
    pub b: u64,
}

impl Action {
    /// Whether it may interrupt viewers.
    pub fn is_fault(self) -> bool {
        use Action::{
            Attend, Ban, Create, End, ExtendCatalogs, OperatorBan, OperatorEnd, Teach, View,
        };
        !matches!(
            self,
            View | Teach | ExtendCatalogs | Attend | Ban | OperatorBan | End | OperatorEnd | Create
        )
    }
}

impl Op {
    /// A random fault for a backbone with controllers.
    pub fn fault(at: Duration, for_: Duration, rng: &mut Rng) -> Op {
        let action = match rng.below(100) {
            0..22 => Action::Cut,
            22..34 => Action::CutOneWay,
            34..44 => Action::Degrade,
            44..58 => Action::Kill,
            58..68 => Action::Stop,
            68..71 => Action::Drain,
            71..74 => Action::Close,
            74..78 => Action::Partition,
            78..84 => Action::KillController,
            84..90 => Action::StopController,
            90..96 => Action::LoseStore,
            _ => Action::Publish,
        };
        Op {
            at,
            for_,
            action,
            a: rng.below(1 << 20),
            b: rng.below(1 << 20),
        }
    }
}

/// `AT+FOR ACTION A B`, times in ms.
impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = NAMES.iter().find(|(action, _)| *action == self.action);
        let name = name.map_or("?", |(_, name)| name);
        let (at, for_) = (self.at.as_millis(), self.for_.as_millis());
        write!(f, "{at}+{for_} {name} {} {}", self.a, self.b)
    }
}

impl FromStr for Op {
    type Err = String;

    fn from_str(text: &str) -> Result<Op, String> {
        let wrong = || format!("{text:?} is no operation; one reads AT+FOR WHAT A B");
        let [when, name, a, b] = text.split_whitespace().collect::<Vec<_>>()[..] else {
            return Err(wrong());
        };
        let (at, for_) = when.split_once('+').ok_or_else(wrong)?;
        let number = |text: &str| text.parse::<u64>().map_err(|_| wrong());
        let action = NAMES.iter().find(|(_, known)| *known == name);
        Ok(Op {
            at: Duration::from_millis(number(at)?),
            for_: Duration::from_millis(number(for_)?),
            action: action.ok_or_else(wrong)?.0,
            a: number(a)?,
            b: number(b)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_read_back() {
        for (action, _) in NAMES {
            let op = Op {
                at: Duration::from_millis(12_345),
                for_: Duration::from_millis(6),
                action,
                a: 7,
                b: 8,
            };
            assert_eq!(op.to_string().parse(), Ok(op));
        }
        assert!("1+2 dance 3 4".parse::<Op>().is_err());
    }
}

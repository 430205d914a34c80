//! How frames cross a link that loses packets. Nodes repair by this model, and the controller routes by it.
//!
//! * [`Loss`]: how many packets a link takes from those that are sent together.
//! * [`policy`]: chooses streams, fragments or a second path, and their FEC.
//! * [`Forecast`]: how many frames are late all the same, and how many bytes that takes.

mod forecast;
mod loss;
pub mod policy;

pub use forecast::{Conditions, Forecast};
pub use loss::Loss;

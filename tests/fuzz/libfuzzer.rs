//! Runs one target under libFuzzer: the one that `FUZZ_TARGET` names at compile time. `dev/fuzz` builds it.
#![no_main]

use longspan_fuzz::{Target, target};

const NAME: &str = env!("FUZZ_TARGET");
const RUN: Target = target(NAME).expect("FUZZ_TARGET is not in TARGETS");

libfuzzer_sys::fuzz_target!(
    init: {
        // The converter catches its decoders' panics, but libFuzzer's hook aborts on those too. Without the hook it still
        // reports the panics that are not caught.
        if NAME == "transcode" {
            std::panic::set_hook(Box::new(|_| ()));
        }
    },
    |data: &[u8]| RUN(data)
);

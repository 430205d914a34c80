//! Gives hash maps the same order in every run of this crate's tests. str0m sends in the order of its maps, and takes no hasher.
//!
//! The standard library draws the maps' keys from `getrandom`, which it links weakly so that a program can replace it.

use std::{ffi::c_uint, fs::File, io::Read, slice};

const GRND_INSECURE: c_uint = 4;

/// getrandom(2), except that insecure bytes, which only hash maps request, are constant.
///
/// # Safety
///
/// `buffer` must be writable for `length` bytes.
#[expect(unsafe_code, reason = "it replaces a function of libc")]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: c_uint) -> isize {
    if length == 0 {
        return 0;
    }
    // SAFETY: The caller guarantees it, and a buffer that is not empty is not null.
    let buffer = unsafe {
        buffer.write_bytes(1, length);
        slice::from_raw_parts_mut(buffer, length)
    };
    if flags & GRND_INSECURE == 0 {
        let read = File::open("/dev/urandom").and_then(|mut file| file.read_exact(buffer));
        read.expect("random bytes");
    }
    length as isize
}

#[test]
fn every_thread_has_the_same_keys() {
    use std::hash::{BuildHasher, RandomState};
    let hash = || std::thread::spawn(|| RandomState::new().hash_one(7)).join();
    assert_eq!(hash().unwrap(), hash().unwrap());
}

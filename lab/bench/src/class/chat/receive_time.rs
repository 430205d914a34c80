//! Kernel time stamps of received data. A member thread may wait for a busy core: that delay is not the fault of
//! the edge and is reported apart.

use std::{
    io::{self, IoSliceMut},
    os::fd::{AsFd, AsRawFd},
    time::{Duration, SystemTime},
};

use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, recvmsg, setsockopt, sockopt::ReceiveTimestampns,
};

/// Room for one time stamp and its header (cmsg(3)), with the alignment of the header.
#[repr(align(16))]
struct ControlBuffer([u8; 64]);

/// Enables time stamps for received segments (`SO_TIMESTAMPNS`, socket(7)).
pub fn enable_timestamps(socket: &impl AsFd) -> io::Result<()> {
    Ok(setsockopt(socket, ReceiveTimestampns, &true)?)
}

/// Reads without blocking. Returns how many bytes, and how long the last of them have waited in the socket (zero
/// without time stamps).
pub fn read(socket: &impl AsRawFd, into: &mut [u8]) -> io::Result<(usize, Duration)> {
    let mut control = ControlBuffer([0; 64]);
    let mut into = [IoSliceMut::new(into)];
    let flags = MsgFlags::MSG_DONTWAIT;
    let received = recvmsg::<()>(socket.as_raw_fd(), &mut into, Some(&mut control.0), flags)?;
    let kernel_time = received.cmsgs()?.find_map(|control| match control {
        ControlMessageOwned::ScmTimestampns(at) => Some(at),
        _ => None,
    });
    let kernel_time = kernel_time.map(|at| SystemTime::UNIX_EPOCH + Duration::from(at));
    // The clock may have been set back.
    let waited = kernel_time.and_then(|at| SystemTime::now().duration_since(at).ok());
    Ok((received.bytes, waited.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use std::{
        io::{ErrorKind, Write},
        net::{TcpListener, TcpStream},
        thread::sleep,
    };

    use super::*;

    fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (near, listener.accept().unwrap().0)
    }

    #[test]
    fn unread_data_has_its_age() {
        let (near, mut far) = pair();
        enable_timestamps(&near).unwrap();
        let mut into = [0; 8];
        let nothing = read(&near, &mut into).unwrap_err();
        assert_eq!(nothing.kind(), ErrorKind::WouldBlock);
        let wait = Duration::from_millis(30);
        let mut receive = || {
            far.write_all(b"abc").unwrap();
            sleep(wait);
            let (bytes, waited) = read(&near, &mut into).unwrap();
            assert_eq!(&into[..bytes], b"abc");
            waited
        };
        // The kernel begins to take time stamps shortly after the first socket asked for them.
        let kernel_time = (0..100).map(|_| receive()).find(|waited| !waited.is_zero());
        assert!(kernel_time >= Some(wait), "{kernel_time:?}");
        drop(far);
        assert_eq!(read(&near, &mut into).unwrap().0, 0);
    }

    #[test]
    fn without_time_stamps_the_age_is_zero() {
        let (near, mut far) = pair();
        far.write_all(b"abc").unwrap();
        near.set_nonblocking(false).unwrap();
        near.peek(&mut [0]).unwrap();
        let (bytes, waited) = read(&near, &mut [0; 8]).unwrap();
        assert_eq!((bytes, waited), (3, Duration::ZERO));
    }
}

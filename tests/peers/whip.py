"""Publishes a test picture and a tone by WHIP from aiortc, until it is interrupted: $(dev/aiortc) tests/peers/whip.py URL"""

import asyncio
import contextlib
import signal
import sys
import urllib.parse
import urllib.request

from aiortc import RTCConfiguration, RTCPeerConnection, RTCRtpSender, RTCSessionDescription
from aiortc.contrib.media import MediaPlayer


async def main(url):
    # By itself it would ask a public STUN server for its address.
    pc = RTCPeerConnection(RTCConfiguration(iceServers=[]))
    video = MediaPlayer("testsrc2=size=320x180:rate=5", format="lavfi").video
    audio = MediaPlayer("sine=frequency=440:sample_rate=48000", format="lavfi").audio
    h264 = [it for it in RTCRtpSender.getCapabilities("video").codecs if it.mimeType == "video/H264"]
    pc.addTransceiver(video, direction="sendonly").setCodecPreferences(h264)
    pc.addTransceiver(audio, direction="sendonly")
    await pc.setLocalDescription(await pc.createOffer())
    offer = pc.localDescription.sdp.encode()
    with urllib.request.urlopen(urllib.request.Request(url, offer, {"Content-Type": "application/sdp"})) as response:
        session = urllib.parse.urljoin(url, response.headers["Location"])
        answer = response.read().decode()
    await pc.setRemoteDescription(RTCSessionDescription(answer, "answer"))
    try:
        await asyncio.Event().wait()
    finally:
        urllib.request.urlopen(urllib.request.Request(session, method="DELETE")).close()
        await pc.close()


# A shell starts background jobs with this signal ignored.
signal.signal(signal.SIGINT, signal.default_int_handler)
with contextlib.suppress(KeyboardInterrupt):
    asyncio.run(main(sys.argv[1]))

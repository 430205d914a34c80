"""Publishes a test picture and a tone by WHIP from GStreamer, until it is interrupted.

    /usr/bin/python3 tests/peers/whip_gstreamer.py URL [PEM]

Debian lacks `whipsink`, so this makes its two requests around the element that it is built on, `webrtcbin`. PEM is a
certificate with its key. Without it GStreamer makes one: ECDSA from 1.28 on, RSA before.
"""

import contextlib
import hashlib
import re
import ssl
import signal
import sys
import threading
import urllib.parse
import urllib.request

import gi

gi.require_versions({"Gst": "1.0", "GstSdp": "1.0", "GstWebRTC": "1.0"})
from gi.repository import Gst, GstSdp, GstWebRTC

PIPELINE = """
    webrtcbin name=webrtc bundle-policy=max-bundle
    videotestsrc is-live=true ! video/x-raw,format=I420,width=320,height=180,framerate=5/1
      ! x264enc tune=zerolatency speed-preset=ultrafast ! rtph264pay config-interval=-1
      ! application/x-rtp,media=video,encoding-name=H264,payload=96 ! webrtc.
    audiotestsrc is-live=true ! audio/x-raw,rate=48000,channels=2 ! opusenc ! rtpopuspay
      ! application/x-rtp,media=audio,encoding-name=OPUS,payload=111 ! webrtc.
"""


def use_certificate(pipeline, pem):
    def added(_pipeline, _bin, element):
        if element.__gtype__.name == "GstDtlsSrtpDec":
            element.props.pem = pem

    pipeline.connect("deep-element-added", added)


def with_fingerprint(offer, pem):
    # webrtcbin hashes the key together with the certificate.
    certificate = re.search(f"{ssl.PEM_HEADER}.*?{ssl.PEM_FOOTER}", pem, re.DOTALL)[0]
    fingerprint = hashlib.sha256(ssl.PEM_cert_to_DER_cert(certificate)).digest().hex(":").upper()
    return re.sub(r"(?<=a=fingerprint:sha-256 )\S+", fingerprint, offer)


def stay_on_loopback(webrtc):
    ice = webrtc.props.ice_agent
    # In 1.22 Python takes over the element's own reference.
    ice._ref()
    # By itself libnice searches the local network for routers. There is no STUN server unless one is named.
    ice.props.agent.props.upnp = False
    ice.emit("add-local-ip-address", "127.0.0.1")


def call(webrtc, name, argument):
    promise = Gst.Promise.new()
    webrtc.emit(name, argument, promise)
    promise.wait()
    return promise


def open_session(webrtc, url, pem):
    for pad in webrtc.sinkpads:
        pad.props.transceiver.props.direction = GstWebRTC.WebRTCRTPTransceiverDirection.SENDONLY
    # Each of these owns the next one.
    promise = call(webrtc, "create-offer", None)
    reply = promise.get_reply()
    offer = reply.get_value("offer")
    call(webrtc, "set-local-description", offer)
    text = with_fingerprint(offer.sdp.as_text(), pem) if pem else offer.sdp.as_text()
    request = urllib.request.Request(url, text.encode(), {"Content-Type": "application/sdp"})
    with urllib.request.urlopen(request) as response:
        _, sdp = GstSdp.SDPMessage.new_from_text(response.read().decode())
    call(webrtc, "set-remote-description", GstWebRTC.WebRTCSessionDescription.new(GstWebRTC.WebRTCSDPType.ANSWER, sdp))
    return urllib.parse.urljoin(url, response.headers["Location"])


def main(url, pem=None):
    Gst.init(None)
    pipeline = Gst.parse_launch(PIPELINE)
    webrtc = pipeline.get_by_name("webrtc")
    stay_on_loopback(webrtc)
    if pem:
        use_certificate(pipeline, pem)
    has_media = threading.Event()
    webrtc.connect("on-negotiation-needed", lambda _: has_media.set())
    pipeline.set_state(Gst.State.PLAYING)
    has_media.wait()
    session = open_session(webrtc, url, pem)
    with contextlib.suppress(KeyboardInterrupt):
        threading.Event().wait()
    urllib.request.urlopen(urllib.request.Request(session, method="DELETE")).close()
    pipeline.set_state(Gst.State.NULL)


# A shell starts background jobs with this signal ignored.
signal.signal(signal.SIGINT, signal.default_int_handler)
main(*sys.argv[1:])

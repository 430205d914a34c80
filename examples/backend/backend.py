"""The backend of a small school. docs/developer/backend.md explains how to set it up.

Usage: backend.py start ROOM TEACHER STUDENT... | remove ROOM STUDENT | end ROOM | listen
"""

import os
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import TypeVar

import jwt
from longspan_api import AuthenticatedClient, models
from longspan_api.api.bookings import create_booking
from longspan_api.api.events import create_webhook, get_attendance, remove_webhook
from longspan_api.api.participants import remove_participant
from longspan_api.api.rooms import end_room
from standardwebhooks import Webhook, WebhookVerificationError

CLASS_SECONDS = 45 * 60
LINK_SECONDS = 4 * 3600

T = TypeVar("T")
client = AuthenticatedClient(os.environ["LONGSPAN_CONTROLLER"], os.environ["LONGSPAN_APP_TOKEN"])


def checked(response: T | models.ErrorResponse | None) -> T:
    """Exits if the call failed, and warns of edges that have not confirmed a change."""
    if response is None or isinstance(response, models.ErrorResponse):
        sys.exit(f"error: {response.message if response else 'no response'}")
    for edge in getattr(response, "unreached", None) or []:
        print(f"warning: {edge.edge} was not reached: {edge.reason}", file=sys.stderr)
    return response


def link(booking: models.Booking, identity: str, role: str) -> str:
    """A user's link to one class. Signing needs no call to Longspan."""
    now = time.time()
    claims = {
        "sub": identity,
        "name": identity.title(),
        "iat": now,  # A removal refuses the tokens that were issued before it.
        "exp": booking.starts_ms / 1000 + LINK_SECONDS,
        "video": {"room": booking.room, "class": booking.id, "role": role},
    }
    header = {"kid": os.environ["LONGSPAN_KEY"]}
    token = jwt.encode(claims, os.environ["LONGSPAN_KEY_SECRET"], "HS256", header)
    return f"{os.environ['LONGSPAN_EDGE']}/classroom/{booking.room}?token={token}"


def start(room: str, teacher: str, students: list[str]) -> None:
    """Books a class that starts now. Add `starts_ms` for a later one."""
    request = models.CreateBookingRequest(room=room, duration_s=CLASS_SECONDS, title=room.title())
    booking = checked(create_booking.sync(client=client, body=request))
    for identity in [teacher, *students]:
        print(identity, link(booking, identity, "teacher" if identity == teacher else "student"))


def remove(room: str, student: str) -> None:
    why = models.ParticipantRequest(reason="disrupted the class")
    checked(remove_participant.sync(room, student, client=client, body=why))


def end(room: str) -> None:
    checked(end_room.sync(room, client=client, body=models.EndRequest()))
    for attendee in checked(get_attendance.sync(room, client=client)).participants:
        print(f"{attendee.name}: {attendee.duration_s / 60:.1f} minutes")


class Receiver(BaseHTTPRequestHandler):
    """Prints each event whose signature is valid."""

    verifier: Webhook

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        try:
            event = self.verifier.verify(body, dict(self.headers))
        except WebhookVerificationError:
            self.send_error(401)
            return
        # An event can arrive twice. A real backend stores its id before it responds.
        data = event["data"]
        print(event["type"], data["room"], data["identity"] or "-", data["reason"] or "-", flush=True)
        self.send_response(204)
        self.end_headers()


def listen() -> None:
    server = HTTPServer(("127.0.0.1", 0), Receiver)
    request = models.WebhookRequest(url=f"http://127.0.0.1:{server.server_port}/")
    webhook = checked(create_webhook.sync(client=client, body=request))
    try:
        Receiver.verifier = Webhook(str(webhook.secret))
        print("listening at", webhook.url, flush=True)
        server.serve_forever()
    except KeyboardInterrupt:
        checked(remove_webhook.sync(webhook.id, client=client))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["start", room, teacher, *students]:
            start(room, teacher, students)
        case ["remove", room, student]:
            remove(room, student)
        case ["end", room]:
            end(room)
        case ["listen"]:
            listen()
        case _:
            sys.exit(__doc__)

"""Uses a client that was generated from the operator API's OpenAPI document.

Usage: operator_api.py URL FROM TO, with the package `generated` in PYTHONPATH and the
token in LONGSPAN_ADMIN_TOKEN. Prints the rooms, cordons the link from FROM to TO,
reads the CSV files, and uses a webhook.
"""

import os
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

from generated import AuthenticatedClient, models
from generated.api.activity import list_audit_records
from generated.api.events import (
    create_webhook,
    enable_webhook,
    get_attendance,
    get_attendance_csv,
    list_webhook_deliveries,
    list_webhooks,
    redeliver_event,
    remove_webhook,
    test_webhook,
)
from generated.api.links import cordon_link, list_links
from generated.api.nodes import list_nodes
from generated.api.rooms import get_room, list_rooms
from generated.api.tenants import get_usage, get_usage_csv

url, sender, receiver = sys.argv[1:]
token = os.environ["LONGSPAN_ADMIN_TOKEN"]
client = AuthenticatedClient(url, token, httpx_args={"trust_env": False})

for room in list_rooms.sync(client=client):
    print("room", room.room, *(stream.stream for stream in room.streams))
print("nodes", *(node.id for node in list_nodes.sync(client=client)))
print("error", get_room.sync("nowhere", client=client).error)

for dry_run in (True, False):
    body = models.LinkRequest(reason="generated client", dry_run=dry_run)
    result = cordon_link.sync(sender, receiver, client=client, body=body)
    print("result", type(result).__name__)

for link in list_links.sync(client=client):
    for override in link.overrides:
        print("override", link.from_, link.to, override.kind)
print("audit", *(record.what.t for record in list_audit_records.sync(client=client)))

reports = get_attendance.sync("lesson", client=client), get_usage.sync(client=client)
print("reports", *(type(report).__name__ for report in reports))
print("csv", get_attendance_csv.sync("lesson", client=client, utc_offset=8))
print("csv", get_usage_csv.sync(client=client, by="room"))
print("csv error", get_attendance_csv.sync("nowhere", client=client).error)


class Receiver(BaseHTTPRequestHandler):
    """Accepts requests that have the key."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204 if self.path == "/hook?key=hush" else 403)
        self.end_headers()


server = HTTPServer(("127.0.0.1", 0), Receiver)
Thread(target=server.serve_forever, daemon=True).start()
request = models.WebhookRequest(f"http://127.0.0.1:{server.server_port}/hook?key=hush")
webhook = create_webhook.sync(client=client, body=request).id
print("listed", list_webhooks.sync(client=client)[0].url == request.url)
tested = test_webhook.sync(webhook, client=client)
body = models.RedeliveryRequest(tested.event.id)
repeated = redeliver_event.sync(webhook, client=client, body=body)
recent = list_webhook_deliveries.sync(webhook, client=client)
print("delivered", tested.status, repeated.status, tested in recent)
print("disabled", enable_webhook.sync(webhook, client=client).disabled)
remove_webhook.sync(webhook, client=client)
print("webhooks", list_webhooks.sync(client=client))

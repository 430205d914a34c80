"""Uses a client that was generated from the operator API's OpenAPI document.

Usage: operator_api.py URL FROM TO, with the package `generated` in PYTHONPATH and the
token in LONGSPAN_ADMIN_TOKEN. Prints the rooms and cordons the link from FROM to TO.
"""

import os
import sys

from generated import AuthenticatedClient, models
from generated.api.activity import list_audit_records
from generated.api.links import cordon_link, list_links
from generated.api.nodes import list_nodes
from generated.api.rooms import get_room, list_rooms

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

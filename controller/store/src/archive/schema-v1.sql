-- One row for each finished resource. `value` is its JSON as the store had it; the other columns are derived from it.
CREATE TABLE longspan_history (
    kind text COLLATE "C" NOT NULL,
    id text COLLATE "C" NOT NULL,
    tenant text COLLATE "C" NOT NULL,
    room text COLLATE "C" NOT NULL,
    from_ms bigint NOT NULL,
    to_ms bigint NOT NULL,
    expires_ms bigint,
    actor text COLLATE "C" NOT NULL,
    action text COLLATE "C" NOT NULL,
    label text COLLATE "C" NOT NULL,
    bytes bigint NOT NULL,
    value text NOT NULL,
    PRIMARY KEY (kind, id)
);
-- Rises with each write, so it shows when the database has been restored.
ALTER TABLE longspan_meta ADD written_ms bigint NOT NULL DEFAULT 0;

CREATE INDEX longspan_history_tenant ON longspan_history (kind, tenant, id);
CREATE INDEX longspan_history_room ON longspan_history (kind, tenant, room, id) WHERE room <> '';
CREATE INDEX longspan_history_expiry ON longspan_history (kind, expires_ms) WHERE expires_ms IS NOT NULL;
CREATE INDEX longspan_history_label ON longspan_history (kind, label, id) WHERE label <> '';
CREATE INDEX longspan_history_action ON longspan_history (action, id) WHERE action <> '';
CREATE INDEX longspan_history_actor ON longspan_history (actor, id) WHERE actor <> '';
CREATE INDEX longspan_history_time ON longspan_history (from_ms) INCLUDE (id) WHERE actor <> '';
CREATE INDEX longspan_history_bytes ON longspan_history (kind, tenant) INCLUDE (id, bytes) WHERE bytes > 0;

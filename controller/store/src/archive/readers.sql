-- The roles that can read the history, other than ours, its owner and superusers; only PUBLIC if all can.
WITH history AS (
    SELECT oid, relowner, relrowsecurity AND NOT EXISTS (SELECT FROM pg_policy WHERE polrelid = c.oid) AS hides_rows
    FROM pg_class c WHERE oid = 'longspan_history'::regclass
), everybody AS (
    SELECT 'PUBLIC' FROM history WHERE NOT hides_rows AND has_any_column_privilege('public', oid, 'SELECT')
)
TABLE everybody
UNION ALL
SELECT rolname::text FROM pg_roles r, history h
WHERE NOT EXISTS (TABLE everybody)
    AND NOT rolsuper AND rolname !~ '^pg_' AND rolname NOT IN (current_user, session_user) AND r.oid <> relowner
    AND has_any_column_privilege(r.oid, h.oid, 'SELECT')
    AND (NOT hides_rows OR rolbypassrls OR pg_has_role(r.oid, relowner, 'USAGE'))
ORDER BY 1

# Creates the database if the volume has none, then runs the server.
set -eu
export PGDATA=/data/postgres
if [ ! -d "$PGDATA" ]; then
    echo "the volume is empty: creating a database"
    new=/data/new
    rm -rf "$new"
    initdb --pgdata="$new" --no-sync --no-locale --pwfile=/run/secrets/password --auth-local=trust --auth-host=scram-sha-256
    echo "host all all all scram-sha-256" >>"$new/pg_hba.conf"
    # No unique constraint: a request that arrives twice must show as two rows.
    echo "CREATE TABLE entries (id bigint NOT NULL)" | postgres --single -D "$new" postgres
    mv "$new" "$PGDATA"
fi
exec postgres -c 'listen_addresses=*' -c unix_socket_directories=/tmp -c jit=off -c shared_buffers=16MB

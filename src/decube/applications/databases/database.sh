# Runs in the service's own image: one of the last five functions, followed by settings.
#
# $PGDATA is in the service's volume, which is mounted at $VOLUME. $INSTANCE is the data directory
# in the volume of an instance. No server runs on either. The source of a copy is only read, and
# its target is incomplete, so each attempt starts anew.
set -eu
PGDATA=$(printf %s "$PGDATA" | sed 's,//*,/,g; s,/$,,')

fail() { echo "$*" | tee /dev/termination-log >&2; exit 1; }

as_postgres() {
  if [ "$(id -u)" = 0 ]; then "$(command -v gosu || command -v su-exec)" postgres "$@"; else "$@"; fi
}

# The image's entry point creates the database, with the variables and init scripts as under Docker.
initialize() {
  docker-entrypoint.sh postgres "$@" -c listen_addresses=127.0.0.1 &
  until pg_isready -q -h 127.0.0.1; do
    kill -0 $! 2>/dev/null || exit 1
    sleep 0.2
  done
  kill -INT $!
  wait $!
}

copy() {
  mkdir -p "$2"
  find "$2" -mindepth 1 -maxdepth 1 ! -name lost+found -exec rm -rf {} +
  find "$1" -mindepth 1 -maxdepth 1 ! -name lost+found -exec sh -c 'cp -a "$@" "$0"' "$2" {} +
  [ "$(digest "$1")" = "$(digest "$2")" ] || fail "the copy differs from the original"
  rm -f "$2/postmaster.pid"
}

digest() { (cd "$1" && find . -name lost+found -prune -o -type f -exec sha256sum {} +) | sort | sha256sum; }

require_movable() {
  [ "$(cat "$1/PG_VERSION")" = "$POSTGRES_MAJOR" ] ||
    fail "the data are of PostgreSQL $(cat "$1/PG_VERSION"), and the image has $POSTGRES_MAJOR"
  [ ! -e "$1/standby.signal" ] || fail "the data are those of a standby, which can lack commits"
  [ -z "$(find "$1" -type l)" ] || fail "tablespaces and other links in the data cannot be copied"
}

# The files bring settings of their own, and those of ALTER SYSTEM even override the operator's.
require_durable() {
  for name in fsync full_page_writes synchronous_commit; do
    value=$(as_postgres postgres -C $name -D "$INSTANCE")
    case $value in on | remote_apply) ;; *) fail "it would lose commits with $name=$value: reset that" ;; esac
  done
  own=$(grep -Eio "^ *($OWN_SETTINGS)[ =]" postgresql.auto.conf | tr -d ' =' | head -n 1)
  [ -z "$own" ] || fail "a replicated database sets $own itself: run ALTER SYSTEM RESET $own"
}

# The operator connects as `postgres`, which a database with another POSTGRES_USER lacks.
add_superuser() {
  as_postgres postgres --single -j -D "$INSTANCE" -c exit_on_error=on "$@" postgres >/dev/null <<'SQL'
DO $$ BEGIN
  IF EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) AS setting
      WHERE setting ~* '^synchronous_commit=(?!(on|remote_apply)$)') THEN
    RAISE 'it would lose commits: reset synchronous_commit of its roles and databases (see \drds)';
  END IF;
  IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'postgres') THEN
    CREATE ROLE postgres SUPERUSER LOGIN;
  ELSIF EXISTS (SELECT FROM pg_roles WHERE rolname = 'postgres' AND NOT (rolsuper AND rolcanlogin)) THEN
    RAISE 'the role postgres must be a superuser that can log in';
  END IF;
END $$;
SQL
}

check() {
  [ "$(id -u postgres)" = "$POSTGRES_UID" ] || fail "the image's user postgres is not $POSTGRES_UID"
  as_postgres postgres -C port -D /tmp -c config_file=/dev/null "$@" >/dev/null
}

create() {
  check "$@"
  initialize "$@"
  replicate "$@"
}

replicate() {
  check "$@"
  [ -s "$PGDATA/PG_VERSION" ] ||
    fail "the volume has no database in $PGDATA: first deploy this file without replicated"
  other=$(find "$VOLUME" \( -path "$PGDATA" -o -name '.*' \) -prune -o -type f -print | head -n 1)
  [ -z "$other" ] || fail "the volume has files outside of $PGDATA, such as $other: move them away"
  require_movable "$PGDATA"
  copy "$PGDATA" "$INSTANCE"
  cd "$INSTANCE"
  cp pg_hba.conf pg_hba.conf.single
  cp pg_ident.conf pg_ident.conf.single
  : >custom.conf
  : >override.conf
  printf "\ninclude 'custom.conf'\ninclude 'override.conf'\n" >>postgresql.conf
  chown -R postgres:postgres .
  chmod 700 .
  require_durable
  add_superuser "$@"
  [ "$(id -u)" != 0 ] || chown postgres:postgres ..
}

unreplicate() {
  require_movable "$INSTANCE"
  copy "$INSTANCE" "$PGDATA"
  detach
}

# Gives the files of a primary in $PGDATA their settings from before the replication.
detach() {
  require_movable "$PGDATA"
  cd "$PGDATA"
  [ -e pg_hba.conf.single ] || return 0
  mv pg_hba.conf.single pg_hba.conf
  mv pg_ident.conf.single pg_ident.conf
  sed -i "/^include '\(custom\|override\).conf'/d" postgresql.conf
  # The slots of the standbys would keep all further WAL.
  rm -rf custom.conf override.conf pg_replslot/_cnpg_*
  chmod 600 postgresql.auto.conf
  chown -R postgres:postgres ./*
}

"$@"
[ "$1" = check ] || sync -f "$INSTANCE" "$PGDATA"

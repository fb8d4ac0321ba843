# Writes a backup into the directory $1, and only then deletes all but the newest $3 of those named after $2.
cd "$1"
raftsched cluster backup --timeout=1m "$2-$(date -u +%Y%m%dT%H%M%SZ).backup"
printf '%s\n' "$2"-????????T??????Z.backup | head -n "-$3" | xargs -r rm -v --

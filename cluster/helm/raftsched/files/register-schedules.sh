# Registers the schedules of the application $1. The other arguments are those of `raftsched worker`.
application=$1
shift
case $(raftsched worker --help) in
    *--register-schedules*) exec raftsched worker "$@" --register-schedules ;;
esac
# A worker image of 0.3.0 lacks that option.
exec python -c 'import pkgutil, sys; pkgutil.resolve_name(sys.argv[1]).register_schedules()' "$application"

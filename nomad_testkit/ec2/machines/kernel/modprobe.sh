# Stands in for modprobe: writes each request to $requests, where the embedded EC2 answers it.
set -f
verb=load all= quiet= words= skip=
for word; do
    if [ -n "$skip" ]; then skip=; continue; fi
    case $word in
        --all) all=1 ;;
        --quiet) quiet=1 ;;
        --remove*) verb=remove all=1 ;;
        --dry-run | --show | --show-depends | --resolve-alias) verb=find ;;
        --set-version* | -S) [ ! -x $real_modprobe ] || exec $real_modprobe --dry-run "$@"; exit 0 ;;
        --dirname* | --show*config | --*modversions | --version | --help) exit 0 ;;
        -C | --config) skip=1 ;;
        --*) ;;
        -*)
            case $word in *[SdcVh]*) exit 0 ;; esac
            case $word in *a*) all=1 ;; esac
            case $word in *q*) quiet=1 ;; esac
            case $word in *r*) verb=remove all=1 ;; esac
            case $word in *[nDR]*) verb=find ;; esac ;;
        *) words="$words $word" ;;
    esac
done
fail() {
    [ -n "$quiet" ] || echo "modprobe: $1" >&2
    status=1
}
ask() {
    if [ ! -w $requests ] && [ $verb != find ]; then
        fail "ERROR: could not insert '$1': Operation not permitted"
    elif [ -w $requests ] && ! echo "$verb $*" 2>/dev/null >$requests; then
        fail "FATAL: Module $1 not found in directory /lib/modules/$(cat $requests)"
    fi
}
status=0
if [ -z "$words" ]; then fail "ERROR: missing parameters. See -h."
elif [ ! -e $requests ]; then [ -n "$quiet" ] || echo "modprobe: loaded and checked nothing" >&2
elif [ -n "$all" ]; then for word in $words; do ask "$word"; done
else ask $words
fi
exit $status

# Functions that try a setting on a host. Each prints a section whose first line is the result.
exec 2>/dev/null
PATH=/usr/sbin:/usr/bin:/sbin:/bin
section() { printf '\036%s\n' "$1"; }

# KEY PATH: the value as it is.
read_sysctl() {
    section "sysctl $1"
    read -r now <"$2" && echo read && echo "$now" || echo missing
}

# KEY PATH VALUE. The kernel prints a value in its own way, so only setting it shows whether it was in effect.
try_sysctl() {
    section "sysctl $1"
    if [ ! -e "$2" ]; then
        echo missing
    elif ! before=$(cat "$2") || [ "$before" = "$3" ]; then # a key that cannot be read is an action
        echo in-effect
    elif ! echo "$3" >"$2"; then
        printf 'refused\n%s\n' "$before"
    elif [ "$(cat "$2")" = "$before" ]; then
        echo in-effect
    else
        echo "$before" >"$2"
        printf 'differs\n%s\n' "$before"
    fi
}

# NAME. --first-time fails for a module that is loaded or built in.
try_module() {
    section "module $1"
    case $(modprobe --dry-run --first-time -- "$1" 2>&1) in
        *"already in kernel"*) echo loaded ;;
        *) echo not-loaded && modprobe --verbose -- "$1" 2>&1 ;;
    esac
}

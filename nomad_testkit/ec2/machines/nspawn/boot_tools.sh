#!/bin/sh
# Of the embedded EC2: this host has no disk and no kernel of its own.
#
# Acts as the program by whose name it is called, and gives the answers of an instance on EC2. The file `disk` has them:
# $kernel, $grub (grub or grub2), $prefix, $table, and $partitions with the lines NUMBER MOUNT FS UUID PARTUUID LABEL.
here=/usr/lib/embedded-ec2-boot
disk=/dev/nvme0n1
program=${0##*/}
. $here/disk

fail() {
    echo "$program: error: $1" >&2
    exit 1
}

# Replaces this process by the image's own program.
exec_own() {
    for folder in /usr/sbin /usr/bin /sbin /bin; do
        [ ! -x "$folder/$program" ] || [ "$folder/$program" -ef "$0" ] || exec "$folder/$program" "$@"
    done
    echo "$program: command not found" >&2
    exit 127
}

# The bundled base image has no kernel at its boot, and stands in for one that has.
running_kernel() {
    if [ -n "$kernel" ]; then
        echo "$kernel"
    else
        ls -v /boot 2>/dev/null | sed -n 's/^vmlinuz-//p' | tail -n 1
    fi
}

# Sets the fields of the partition that has a path, or that a device names.
find_partition() {
    while read -r number mount fs uuid partuuid label; do
        case $1 in "${disk}p$number" | "${mount%/}" | "${mount%/}"/*) return ;; esac
    done <<END
$partitions
END
    fail "cannot find a device for $1."
}

# Scripts only test that these exist; GRUB's then name the root by its UUID.
make_devices() {
    mkdir -p /dev/disk/by-uuid /dev/disk/by-partuuid
    touch $disk
    echo "$partitions" | while read -r number mount fs uuid partuuid label; do
        touch "${disk}p$number"
        ln -sf "${disk}p$number" "/dev/disk/by-uuid/$uuid"
        ln -sf "${disk}p$number" "/dev/disk/by-partuuid/$partuuid"
    done
} 2>/dev/null

grub_probe() {
    target=fs subject=
    while [ $# -gt 0 ]; do
        case $1 in
            --target=*) target=${1#*=} ;;
            -t | --target) target=$2 && shift ;;
            -m | --device-map) shift ;;
            -*) ;;
            *) subject=$(realpath "$1") || fail "failed to get canonical path of \`$1'." ;;
        esac
        shift
    done
    [ -n "$subject" ] || fail "No path or device is specified."
    find_partition "$subject"
    case $target:$fs in
        device:*) echo "${disk}p$number" ;;
        disk:*) echo $disk ;;
        fs:ext?) echo ext2 ;;
        fs:vfat) echo fat ;;
        fs:*) echo "$fs" ;;
        fs_uuid:*) echo "$uuid" ;;
        partuuid:*) echo "$partuuid" ;;
        fs_label:*) echo "$label" ;;
        partmap:*) echo "$table" ;;
        drive:*) echo "(hd0,$table$number)" ;;
        compatibility_hint:* | bios_hints:*) echo "hd0,$table$number" ;;
    esac
}

# Prints a path as GRUB sees it: from the top of its partition.
grub_mkrelpath() {
    path=$(realpath -e "$1") || exit 1
    find_partition "$path"
    echo "${path#"${mount%/}"}"
}

# Runs the image's own script, which calls the two programs above by their full paths.
grub_mkconfig() {
    mkdir -p "/boot/$grub" 2>/dev/null # a vendor's disk has it
    exec unshare --mount sh -ec '
        mount --bind "$1" "/usr/sbin/$2-probe"
        mount --bind "$1" "/usr/bin/$2-mkrelpath"
        grub=$2
        shift 2
        exec "/usr/sbin/$grub-mkconfig" "$@"' sh $here/tools "$grub" "$@"
}

# Writes the files that the real one writes. A virtual machine's disk gets its boot code from core.img.
grub_install() {
    target= device= removable= name=$(sed -n 's/^ID="\{0,1\}\([a-z]*\).*/\1/p' /etc/os-release)
    while [ $# -gt 0 ]; do
        case $1 in
            --version | -V) exec "$grub-mkimage" --version ;;
            --target=*) target=${1#*=} ;;
            --target) target=$2 && shift ;;
            --bootloader-id=*) name=${1#*=} ;;
            --bootloader-id) name=$2 && shift ;;
            --efi-directory | --boot-directory | --modules) shift ;;
            --removable | --force-extra-removable) removable=1 ;;
            -*) ;;
            *) device=$1 ;;
        esac
        shift
    done
    [ -n "$target" ] || [ ! -d /usr/lib/grub/i386-pc ] || target=i386-pc
    [ -n "$target" ] || target=$(cd /usr/lib/grub && ls -d ./*-efi | sed 's,^\./,,;q')
    source=/usr/lib/grub/$target folder=/boot/$grub/$target
    [ -f "$source/modinfo.sh" ] || fail "$source/modinfo.sh doesn't exist. Please specify --target or --directory."
    case $target:$device in
        i386-pc:) fail "install device isn't specified." ;;
        i386-pc:$disk | i386-pc:/dev/xvda | i386-pc:/dev/disk/by-id/nvme-*) ;;
        i386-pc:*) fail "cannot find a GRUB drive for $device.  Check your device.map." ;;
    esac

    set -e
    echo "Installing for $target platform." >&2
    mkdir -p "$folder"
    rm -f "$folder"/*.mod
    cp "$source"/*.mod "$source"/*.lst "$source/modinfo.sh" "$folder"
    [ -f "/boot/$grub/grubenv" ] || "$grub-editenv" "/boot/$grub/grubenv" create
    set -- --format="$target" --prefix="$prefix" "part_$table" "$(grub_probe --target=fs /boot)"
    if [ "$target" = i386-pc ]; then
        cp "$source/boot.img" "$folder"
        "$grub-mkimage" --output="$folder/core.img" "$@" biosdisk
    else
        "$grub-mkimage" --output="$folder/core.efi" "$@"
        [ "$target" = arm64-efi ] && short=aa64 || short=x64
        install -D "$folder/core.efi" "/boot/efi/EFI/$name/grub$short.efi"
        [ -z "$removable" ] || install -D "$folder/core.efi" "/boot/efi/EFI/BOOT/BOOT$(echo $short | tr a-z A-Z).EFI"
    fi
    echo "Installation finished. No error reported." >&2
}

# The packages of kernels and boot loaders skip their work in a container.
detect_virt() {
    case ${DPKG_MAINTSCRIPT_PACKAGE:-} in linux-* | grub* | shim*) ;; *) exec_own "$@" ;; esac
    make_devices
    case " $* " in *" --container "* | *" -c "* | *" --chroot "* | *" -r "*) answer=none ;; *) answer=amazon ;; esac
    case " $* " in *" --quiet "* | *" -q "*) ;; *) echo $answer ;; esac
    [ $answer != none ]
}

uname_of_image() {
    release=$(running_kernel)
    [ -n "$release" ] || exec_own "$@"
    real=$(exec_own -r)
    answer=$(exec_own "$@") || exit
    case $answer in
        *"$real"*) echo "${answer%%"$real"*}$release${answer#*"$real"}" ;;
        *) echo "$answer" ;;
    esac
}

# Without a version it would ask the machine's kernel.
depmod_of_image() {
    for word; do
        case $word in [0-9]*.[0-9]*) exec_own "$@" ;; esac
    done
    exec_own $(running_kernel) "$@"
}

# It would copy the stand-in for modprobe into the initramfs, and look at the machine's disks.
dracut_of_image() {
    exec unshare --mount sh -ec '
        [ -L /usr/sbin/modprobe ] || mount --bind /usr/bin/kmod /usr/sbin/modprobe
        export PATH=$1/initramfs:/usr/sbin:/usr/bin:/sbin:/bin
        shift
        exec dracut "$@" --no-hostonly' sh $here "$@"
}

# Puts the stand-ins of the installed programs in PATH, and takes the others out.
link_installed() {
    for standin in $here/bin/*; do
        link=/usr/local/bin/${standin##*/}
        if [ -e "$standin" ]; then
            [ -e "$link" ] || ln -s $here/tools "$link"
        elif [ "$link" -ef $here/tools ]; then
            rm "$link"
        fi
    done
}

case $program in
    tools) link_installed ;;
    grub*-probe) make_devices; grub_probe "$@" ;;
    grub*-mkrelpath) grub_mkrelpath "$@" ;;
    grub*-mkconfig) grub_mkconfig "$@" ;;
    grub*-install) grub_install "$@" ;;
    systemd-detect-virt) detect_virt "$@" ;;
    uname) uname_of_image "$@" ;;
    depmod) depmod_of_image "$@" ;;
    dracut) dracut_of_image "$@" ;;
esac

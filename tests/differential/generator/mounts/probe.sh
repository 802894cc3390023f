# Runs in the container, with the destinations as arguments. Prints lines of the form "subject=value".
# A mount can cover anything in /dev, so nothing here uses it.
exec 2>&-

try_write() {
    if true >>"$1"; then echo "writes $2=yes"; else echo "writes $2=no"; fi
}

index=0
for path; do
    if [ -d "$path" ]; then
        echo "sees $index=$(stat -Lc '%F %a %u' "$path"):" $(ls -A "$path/") / $(ls -A "$path/directory/")
        try_write "$path/written" "$index"
        try_write "$path/directory/written" "$index/directory"
    elif [ -f "$path" ]; then
        line=
        read -r -n 8 line <"$path"
        # Each source has its index as its content.
        case $line in [0-9]) ;; *) line=other ;; esac
        echo "sees $index=file: $line"
        try_write "$path" "$index"
    else
        echo "sees $index=$(stat -Lc '%F %t:%T' "$path")"
    fi
    index=$((index + 1))
done

for name in fd stdin stdout stderr ptmx; do
    echo "/dev/$name=$(stat -c '%F %N' "/dev/$name")"
done
while read -r _ _ _ _ point flags rest; do
    echo "mount=$point $flags ${rest%%- *}"
done </proc/1/mountinfo

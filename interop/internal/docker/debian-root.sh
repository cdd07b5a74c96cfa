# Arguments: the new root directory, a directory for downloads, and the packages.
root=$1
downloads=$2
shift 2
umask 022

# With an empty status file, apt downloads every dependency, whatever the host has installed.
mkdir "$downloads/partial"
touch "$downloads/status"
apt-get install --quiet --yes --download-only --no-install-recommends \
  -o Dir::State::status="$downloads/status" -o Dir::State::extended_states="$downloads/extended_states" \
  -o Dir::Cache="$downloads" -o Dir::Cache::archives="$downloads" \
  base-files bash coreutils dash findutils grep gzip libc-bin mawk mount sed tar util-linux "$@"

cd "$root"
for dir in bin sbin lib lib64; do
  mkdir -p "usr/$dir"
  ln -s "usr/$dir" "$dir"
done
for package in "$downloads"/*.deb; do
  dpkg-deb --fsys-tarfile "$package" |
    tar -xp --keep-directory-symlink --exclude=./usr/share/{doc,info,locale,man}
done

# What the scripts of the basic packages would do.
mkdir -p mnt opt srv usr/local/bin
ln -s mawk usr/bin/awk
rm -rf var/run
ln -s ../run var/run
echo root:x:0:0::/root:/bin/bash > etc/passwd
echo root:x:0: > etc/group

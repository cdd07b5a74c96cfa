#!/usr/bin/env bash
# Usage: make.sh [VERSION...]
# Writes testdata/VERSION.zip with the code of that release, by default for all releases. See doc.go.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
root=$here/../..
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# make_archive VERSION COMMIT TAGS
make_archive() {
	local tree=$work/$1 stage
	mkdir -p "$tree/tests/stored"
	git -C "$root" archive "$2" | tar -x -C "$tree" --exclude=tests/stored
	cp -R "$here/contents.go" "$here/testdata/writer" "$tree/tests/stored"
	go -C "$tree" build -trimpath -tags="$3" -o writer ./tests/stored/writer
	for stage in first second pack; do
		# Recipes store the host's name, so the writer gets a namespace with a neutral one.
		TZ=UTC unshare --map-root-user --uts sh -c 'hostname host && exec "$@"' - "$tree/writer" "$stage" "$tree/data"
	done
	mv "$tree/data.zip" "$here/testdata/$1.zip"
	echo "wrote testdata/$1.zip"
}

releases=$(awk '!/^#/ && $2 != "-" { print $1, $2 }' "$root/internal/release/releases.txt")
for version; do
	if ! cut -d' ' -f1 <<<"$releases" | grep -qxF -- "$version"; then
		echo "make.sh: $version is not a release with a commit in internal/release/releases.txt" >&2
		exit 2
	fi
done

tags=
while read -r version commit; do
	tags+=v$version,
	if [[ $# == 0 || " $* " == *" $version "* ]]; then
		make_archive "$version" "$commit" "$tags"
	fi
done <<<"$releases"

#!/usr/bin/env bash
# Installs the Go modules as users do, from a local module proxy that serves this commit.
#
#   module.sh [meshkv]    installs the binary and embeds the library
#   module.sh valkeyrie   builds a program that requires only the valkeyrie store
set -euo pipefail
cd "$(dirname "$0")/.."
module=github.com/meshkv/meshkv
pseudo_version() { echo "v0.0.0-$(TZ=UTC git log -1 --date=format-local:%Y%m%d%H%M%S --format=%cd "$1")-$(git rev-parse --short=12 "$1")"; }
version=$(pseudo_version HEAD)
work=$(mktemp -d)
cache=$(go env GOMODCACHE)
served=() # MODULE@VERSION
cleanup() {
	rm -rf "$work" "$cache/cache/download/$module"
	for name in "${served[@]}"; do
		[ ! -d "$cache/$name" ] || { chmod -R u+w "$cache/$name" && rm -rf "${cache:?}/$name"; }
	done
}
trap cleanup EXIT

# serve MODULE VERSION TREE adds a git tree to the proxy, without the modules nested in it.
serve() {
	local dir=$work/proxy/$1/@v nested
	mkdir -p "$dir"
	echo "$2" >>"$dir/list"
	printf '{"Version":"%s"}\n' "$2" | tee "$dir/$2.info" >"$dir/../@latest"
	git ls-tree --object-only "$3" go.mod | xargs git cat-file blob >"$dir/$2.mod"
	mapfile -t nested < <(git ls-tree -r --name-only "$3" | sed -n 's#\(.*\)/go.mod$#:(exclude)\1#p')
	git archive --format=zip --prefix="$1@$2/" -o "$dir/$2.zip" "$3" . "${nested[@]}"
	served+=("$1@$2")
}
serve "$module" "$version" HEAD
GOPROXY=file://$work/proxy,$(go env GOPROXY)
export GOPROXY GONOSUMDB=$module

if [ "${1:-}" = valkeyrie ]; then
	# The store must require a version that a real proxy can serve: a tag, or a commit in this history.
	required=$(git show HEAD:valkeyrie/go.mod | awk -v module=$module '$1 == module { print $2 }')
	if git rev-parse -q --verify "refs/tags/$required" >/dev/null; then
		commit=$required
	elif commit=${required##*-} && ! { git merge-base --is-ancestor "$commit" HEAD && [ "$(pseudo_version "$commit")" = "$required" ]; }; then
		echo "valkeyrie/go.mod requires $module $required, which is neither a tag nor a commit of this repository" >&2
		exit 1
	fi
	serve "$module" "$required" "$commit"
	serve "$module/valkeyrie" "$version" HEAD:valkeyrie
	mkdir "$work/program"
	cd "$work/program"
	go mod init example.com/program 2>/dev/null
	printf 'package main\n\nimport meshkv "%s/valkeyrie"\n\nfunc main() { println(meshkv.StoreName) }\n' $module >main.go
	go get "$module/valkeyrie@$version"
	go mod tidy
	go run . 2>&1 | grep -x meshkv
	echo "the valkeyrie module installs by itself"
	exit
fi

# The commands come from the manual.
install=$(grep -m1 '^go install ' docs/guide/install.md)
grep -qxF "$install" README.md
get=$(grep -m1 '^go get ' docs/go/README.md)
reported=$(git show HEAD:node/VERSION)+${version##*-}
cd "$work"
GOBIN=$work sh -c "$install"
"$work/meshkv" --version | grep -F "$reported"

mkdir program
cd program
go mod init example.com/program 2>/dev/null
cat >main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
)

func main() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{Name: "one", Bind: "127.0.0.1:0", HTTP: "off"})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Stop(ctx)
	var cluster client.Cluster = n
	ks, err := cluster.Keyspace(ctx, "demo")
	if err != nil {
		log.Fatal(err)
	}
	if _, err := ks.Put(ctx, "hello", []byte("world"), nil); err != nil {
		log.Fatal(err)
	}
	e, err := ks.Get(ctx, "hello", nil)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(e.Value))
}
GO
sh -c "$get"
go run . | grep -x world
echo "the module installs, and a program embeds it"

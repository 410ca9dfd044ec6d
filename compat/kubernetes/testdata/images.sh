# Builds the images into archives in the current directory: meshkv from $CHECKOUT and $BINARY, its previous release from
# the directory "previous" and $PREVIOUS, examples/agent from $EXAMPLE, and one with curl, which is also the pods' sandbox.
podman="podman --root /var/lib/build --runroot /run/build --storage-driver vfs --cgroup-manager cgroupfs --events-backend none"
build() { # FILE TAG
	$podman build --quiet --network none --format docker -f "$1" -t "$2" context
	$podman save --quiet -o "${2##*:}.tar" "$2"
	rm -r context/*
}
mkdir context
cp "$BINARY" context/meshkv
build "$CHECKOUT/packaging/Containerfile" "$IMAGE"
cp "$PREVIOUS" context/meshkv
build previous/packaging/Containerfile "$PREVIOUS_IMAGE"

cp "$EXAMPLE" context/agent
printf 'FROM scratch\nCOPY agent /\nENTRYPOINT ["/agent"]\n' >example.containerfile
build example.containerfile localhost/agent:example

curl=$(command -v curl)
ldd "$curl" | grep -o '/[^ ]*' | xargs cp --parents --dereference -t context
cp "$curl" "$(command -v busybox)" context
printf 'FROM scratch\nCOPY . /\nENTRYPOINT ["/busybox", "sleep", "1d"]\n' >tools.containerfile
build tools.containerfile localhost/tools:1
rm -r /var/lib/build

// This is the smallest useful program that embeds a node. "make size" measures it.
package main

import (
	"context"
	"log"

	"github.com/meshkv/meshkv/node"
)

func main() {
	ctx := context.Background()
	n, err := node.Start(ctx, node.Config{HTTP: "off"})
	if err != nil {
		log.Fatal(err)
	}
	defer n.Stop(ctx)
	ks, err := n.Keyspace(ctx, "a")
	if err != nil {
		log.Fatal(err)
	}
	log.Print(ks.Put(ctx, "key", []byte("value"), nil))
}

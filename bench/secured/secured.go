//go:build !nosecurity

// Package secured hides that the client of meshkv 0.1 has no access tokens, so that
// bench/compare can build the benchmarks against that version.
package secured

import (
	"context"

	"github.com/meshkv/meshkv/client"
)

// Dial connects to an agent with an access token, which is empty for an open cluster.
func Dial(ctx context.Context, addr, token string, o client.DialOptions) (*client.Client, error) {
	o.AccessToken = token
	return client.Dial(ctx, addr, &o)
}

//go:build nosecurity

package secured

import (
	"context"
	"errors"

	"github.com/meshkv/meshkv/client"
)

// Dial connects to an agent of an open cluster. bench/compare sets the tag nosecurity for
// meshkv 0.1.
func Dial(ctx context.Context, addr, token string, o client.DialOptions) (*client.Client, error) {
	if token != "" {
		return nil, errors.New("this version of meshkv has no secured clusters")
	}
	return client.Dial(ctx, addr, &o)
}

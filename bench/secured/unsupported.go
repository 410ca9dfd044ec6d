//go:build nosecurity

package secured

import (
	"context"
	"errors"

	"github.com/meshkv/meshkv/client"
)

// bench/compare sets the tag nosecurity to build the benchmarks against meshkv 0.1,
// whose client has no access tokens. Only open clusters work in such a build.
var errUnsupported = errors.New("this version of meshkv has no secured clusters")

// CreateCA returns an error.
func CreateCA(context.Context, string, string) ([]string, error) { return nil, errUnsupported }

// Token returns an error.
func Token(context.Context, string) (string, error) { return "", errUnsupported }

// Dial connects to an agent of an open cluster.
func Dial(ctx context.Context, addr, token string, o client.DialOptions) (*client.Client, error) {
	if token != "" {
		return nil, errUnsupported
	}
	return client.Dial(ctx, addr, &o)
}

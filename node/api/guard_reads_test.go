package api_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestBackupDenialNamesThePermission(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		_, err := must(s.dial(s.client("job", "read s"))).BackupSecurity(t.Context(), "")
		if !errors.Is(err, client.ErrDenied) || !strings.Contains(err.Error(), "meshkv token job --read '*'") {
			t.Errorf("got %v, want a denial with the command that grants the permission", err)
		}
	})
}

func TestSessionKeysRequireRead(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		owner := must(s.dial(s.client("owner", "read s", "write s")))
		session := must(owner.StrongCall(t.Context(), "s", &client.StrongCall{Kind: client.CallGrant, TTL: time.Minute.Milliseconds()})).Session
		for _, key := range []string{"a/x", "b/x"} {
			must(must(owner.Keyspace(t.Context(), "s")).Put(t.Context(), key, nil, &client.PutOptions{Session: session}))
		}
		for name, c := range map[string]struct{ grants, want []string }{
			"writer": {[]string{"write s"}, nil},
			"prefix": {[]string{"write s", "read s/a/"}, []string{"a/x"}},
			"reader": {[]string{"write s", "read s"}, []string{"a/x", "b/x"}},
		} {
			got, err := must(s.dial(s.client(name, c.grants...))).StrongCall(t.Context(), "s", &client.StrongCall{Kind: client.CallSession, Session: session})
			if err != nil || got.TTL == 0 || !slices.Equal(got.Keys, c.want) {
				t.Errorf("%s: got keys %q, TTL %d, %v; want keys %q", name, got.Keys, got.TTL, err, c.want)
			}
		}
	})
}

func TestDenialNamesTheLeastPermission(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		token := s.client("web", "read k/web/")
		for _, c := range [][3]string{
			{"GET", "/v1/kv/k/db/host", "--read k/db/host"},
			{"PUT", "/v1/kv/k/web/a", "--write k/web/a"},
			{"GET", "/v1/keys/k?prefix=db/", "--read k/db/"},
			{"GET", "/v1/keys/k", "--read k"},
			{"GET", "/v1/kv/k~eventual/db/a%20$(b)", "--read k/db/a"},
			{"GET", "/v1/keys/_members", "--read '*'"},
		} {
			if _, body := s.http(c[0], c[1], "", &token); !strings.Contains(body, "meshkv token web "+c[2]+`\"`) {
				t.Errorf("%s %s: got %s, want the advice %s", c[0], c[1], body, c[2])
			}
		}
	})
}

// A body says which permission it needs, so its limits must hold before it is decoded.
func TestLimitsPrecedeDecoding(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		token, objects := s.client("web", "read k"), "["+strings.Repeat("{},", 70_000)+"0]"
		for _, c := range [][4]string{
			{"PUT", "/v1/local/services/a", `{"checks":` + objects + "}", "JSON objects"},
			{"POST", "/v1/hold", `{"service":{"checks":` + objects + "}}", "JSON objects"},
			{"POST", "/v1/txn/k", `{"then":` + objects + "}", "at most 4096"},
		} {
			if _, body := s.http(c[0], c[1], c[2], &token); !strings.Contains(body, c[3]) {
				t.Errorf("%s %s: got %s, want %q", c[0], c[1], body, c[3])
			}
		}
		err := must(s.dial(token)).Services().Register(t.Context(), client.Service{Name: "a", Checks: make([]client.HealthCheck, 5000)}, nil)
		if err == nil || !strings.Contains(err.Error(), "JSON objects") {
			t.Errorf("the native protocol: got %v", err)
		}
	})
}

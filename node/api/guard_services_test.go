package api_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/audit"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node/api"
)

// Each case checks what one client sees, or the error and the audit record of its denial.
func TestServicePermissions(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s, ctx := newSecured(t, cluster), t.Context()
		auditPath := filepath.Join(t.TempDir(), "audit.log")
		log := must(audit.Open(auditPath, slog.New(slog.DiscardHandler)))
		defer log.Close()
		server := serve(t, s.listen(), s.node, api.Options{Security: s.vault, Audit: log})
		for _, name := range []string{"db", "Web"} {
			if err := s.node.Services().Register(ctx, client.Service{Name: name, ID: name + "-1", Address: "10.9.9.9"}, nil); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Settle(time.Second)

		type action func(*api.Server) (client.ServiceResult, error)
		call := func(o client.Operation, c client.ServiceCall) action {
			return func(view *api.Server) (client.ServiceResult, error) {
				r, err := view.Call(ctx, &client.Call{Op: o, Service: &c})
				result, _ := r.Document.(client.ServiceResult)
				return result, err
			}
		}
		query := func(kind client.ServiceCallKind, service string, status ...client.CheckStatus) action {
			return call(client.OpQueryServices, client.ServiceCall{Kind: kind, Query: client.ServiceQuery{Service: service, Status: status}})
		}
		maintain := func(id string) action {
			return call(client.OpChangeServices, client.ServiceCall{Kind: client.ServiceMaintenance, ID: id})
		}
		lookUpName := func(view *api.Server) (r client.ServiceResult, err error) {
			r.Instances, err = view.ServiceLookup().Instances("WEB")
			return r, err
		}
		lookUpAddress := func(view *api.Server) (r client.ServiceResult, err error) {
			_, r.Instances, err = view.ServiceLookup().ByAddress(netip.MustParseAddr("10.9.9.9"))
			return r, err
		}

		const (
			readWeb, readDB, writeWeb = "read _services/web/", "read _services/db/", "write _services/web/"
			queryDenied, changeDenied = "query services in _services", "change services in _services"
		)
		for i, tt := range []struct {
			name, grant string
			do          action
			want        string // the names in the result, and "shared" if it has the cache of encodings
			err, denial string
		}{
			{name: "all instances", grant: "read _services", do: query(client.ServiceInstances, ""), want: "db Web shared"},
			{name: "some instances", grant: readWeb, do: query(client.ServiceInstances, ""), want: "Web"},
			{name: "one service", grant: readWeb, do: query(client.ServiceInstances, "WEB"), want: "Web shared"},
			{name: "summaries", grant: readDB, do: query(client.ServiceSummaries, ""), want: "db"},
			{name: "names, which ignore the service", grant: readDB, do: query(client.ServiceNames, "db"), want: "db"},
			{name: "nodes", grant: readDB, do: query(client.ServiceNodes, ""), want: "shared"},
			{name: "local services, as a writer", grant: writeWeb, do: query(client.ServiceLocal, ""), want: "Web"},
			{name: "local services, which ignore the service", grant: readDB, do: query(client.ServiceLocal, "db"), want: "db"},
			{name: "lookup of a name", grant: readWeb, do: lookUpName, want: "Web"},
			{name: "lookup of an address", grant: readDB, do: lookUpAddress, want: "db"},
			{name: "change", grant: writeWeb, do: maintain("Web-1")},
			{name: "unknown ID", grant: writeWeb, do: maintain("other"), err: "no service with the ID"},
			{name: "invalid query", grant: "read k", do: query(client.ServiceInstances, "web", "sleepy"), err: "sleepy"},

			{name: "another service", grant: readDB, do: query(client.ServiceInstances, "WEB"), err: "lacks read permission for service web: grant", denial: queryDenied},
			{name: "instances, as a writer", grant: writeWeb, do: query(client.ServiceInstances, ""), err: `--read _services"`, denial: queryDenied},
			{name: "local services, without a permission", grant: "read k", do: query(client.ServiceLocal, ""), err: `--read _services"`, denial: queryDenied},
			{name: "lookup of another name", grant: readDB, do: lookUpName, err: `--read _services/web/"`, denial: queryDenied},
			{name: "lookup of an address, without a permission", grant: "read k", do: lookUpAddress, err: `--read _services"`, denial: queryDenied},
			{name: "change of another service", grant: writeWeb, do: maintain("db-1"), err: `--write _services/db/"`, denial: changeDenied},
			{name: "change of the node", grant: writeWeb, do: maintain(""), err: `--write _services"`, denial: changeDenied},
			{name: "unknown ID, as a reader", grant: readWeb, do: maintain("other"), err: `--write _services"`, denial: changeDenied},
		} {
			token := s.client(fmt.Sprint("client", i), tt.grant)
			logged := len(must(os.ReadFile(auditPath)))
			r, err := tt.do(server.For(api.Visit{Token: token.Text()}))

			var got []string
			for _, instance := range r.Instances {
				got = append(got, instance.Service.Name)
			}
			for _, summary := range r.Services {
				got = append(got, summary.Name)
			}
			if r.Encodings != nil {
				got = append(got, "shared")
			}
			if strings.Join(got, " ") != tt.want || (err == nil) != (tt.err == "") || err != nil && !strings.Contains(err.Error(), tt.err) {
				t.Errorf("%s: got %q, %v; want %q, %q", tt.name, got, err, tt.want, tt.err)
			}

			var denials []string
			for line := range bytes.Lines(must(os.ReadFile(auditPath))[logged:]) {
				var e audit.Event
				if err := json.Unmarshal(line, &e); err != nil {
					t.Fatal(err)
				}
				denials = append(denials, e.Call+" in "+e.Keyspace)
			}
			if got := strings.Join(denials, "; "); got != tt.denial {
				t.Errorf("%s: got the audit records %q, want %q", tt.name, got, tt.denial)
			}
		}
	})
}

package commands

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// The flags that the manual gives for a Consul rule allow what the rule allows, and no more.
func TestManualTranslatesConsulRules(t *testing.T) {
	const (
		getKey, putKey = "GET kv/web/a", "PUT kv/web/a v"
		otherKey       = "GET kv/db/a"
		getWeb         = "GET health/service/web"
		getWebAPI      = "GET health/service/web-api"
		registerWeb    = `PUT agent/service/register {"Name":"web"}`
		registerDB     = `PUT agent/service/register {"Name":"db"}`
		nodes          = "GET catalog/nodes"
		session        = `PUT session/create {"TTL":"10s"}`
	)
	manual, err := os.ReadFile("../../../docs/reference/consul.md")
	if err != nil {
		t.Fatal(err)
	}
	runTestbed(t, func(t *testing.T, bed *testbed) {
		const consul = "127.0.0.1:8500"
		server := bed.newAgent("host-1").withFlags("--init", "--consul", consul).start()
		allows := func(secret, call string) bool {
			parts := append(strings.SplitN(call, " ", 3), "")
			request, _ := http.NewRequestWithContext(t.Context(), parts[0], "http://"+consul+"/v1/"+parts[1], strings.NewReader(parts[2]))
			request.Header.Set("X-Consul-Token", secret)
			response, err := server.sys.machine.HTTPClient().Do(request)
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()
			body, err := io.ReadAll(response.Body)
			return err == nil && response.StatusCode == http.StatusOK && strings.TrimSpace(string(body)) != "[]"
		}
		for i, c := range []struct {
			rule            string
			allowed, denied []string
		}{
			{"`global-management`", []string{putKey, "PUT kv/db/a v", otherKey, registerDB, `PUT agent/service/register {"Name":"web-api"}`}, nil},
			{"`key_prefix \"web/\"` with `read` or `list`", []string{getKey, "GET kv/web/?keys"}, []string{putKey, otherKey, session}},
			{"`key_prefix \"web/\"` with `write`", []string{getKey, putKey, session}, []string{otherKey, registerWeb}},
			{"`service \"web\"` with `write`", []string{registerWeb, getWeb, nodes}, []string{registerDB, getWebAPI, getKey}},
			{"`service_prefix \"web-\"` with `read`", []string{getWebAPI, nodes}, []string{getWeb, registerWeb}},
		} {
			row := regexp.MustCompile(`\| ` + regexp.QuoteMeta(c.rule) + " \\| `(.*?)`").FindSubmatch(manual)
			if row == nil {
				t.Fatalf("the manual has no row for %s", c.rule)
			}
			flags := strings.Fields(strings.ReplaceAll(string(row[1]), "'", ""))
			name, secret := fmt.Sprint("app", i), fmt.Sprint(i, consulSecret[1:])
			bed.must(append([]string{"token", name, "--secret-file", writeFile(t, secret), "--addr", server.socket()}, flags...)...)
			nodetest.Settle(time.Second)
			for _, call := range slices.Concat(c.allowed, c.denied) {
				if got, want := allows(secret, call), slices.Contains(c.allowed, call); got != want {
					t.Errorf("%s: %s is allowed: %v, want %v", c.rule, call, got, want)
				}
			}
		}
	})
}

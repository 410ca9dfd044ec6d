package commands

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/trust"
)

// These have the form of Consul's tokens: a UUID without version bits.
const consulSecret, otherSecret = "9b2f6c1e-47d3-0a85-30e9-5c7d81f3a624", "e07a53c9-d1b8-f426-7c3e-08a9b5d2f671"

func TestSuppliedSecretAtEveryEndpoint(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		const consul, redis, etcd = "127.0.0.1:8500", "127.0.0.1:6379", "127.0.0.1:2379"
		server := bed.newAgent("host-1").withFlags("--init", "--consul", consul, "--redis", redis, "--etcd", etcd).start()
		bed.must("token", "web", "--read", "*", "--secret-file", writeFile(t, consulSecret), "--addr", server.socket())
		dial := func(ctx context.Context, addr string) (net.Conn, error) { return server.sys.Dial(ctx, "tcp", addr) }
		web := server.sys.machine.HTTPClient()
		_, port, _ := net.SplitHostPort(server.http)
		ca := writeFile(t, bed.must("ca", "show", "--data-dir", server.dir))

		for secret, valid := range map[string]bool{consulSecret: true, otherSecret: false} {
			check := func(endpoint string, accepted bool, reply any) {
				t.Helper()
				if accepted != valid {
					t.Errorf("%s, valid secret %v: got %v", endpoint, valid, reply)
				}
			}
			for _, r := range [][3]string{
				{"http://" + consul + "/v1/agent/members", "X-Consul-Token", secret},
				{"http://" + consul + "/v1/agent/members", "Authorization", "Bearer " + secret},
				{"http://" + consul + "/v1/agent/members?token=" + secret, "Accept", "*/*"},
				{"http://" + server.http + "/v1/members", "Authorization", "Bearer " + secret},
			} {
				request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, r[0], nil)
				request.Header.Set(r[1], r[2])
				sender := web
				if strings.Contains(r[0], ":"+port) {
					request.URL.Scheme = "https"
					sender = trustingClient(t, bed, ca)
				}
				response, err := sender.Do(request)
				if err != nil {
					t.Fatal(err)
				}
				response.Body.Close()
				check(fmt.Sprint(r), response.StatusCode == http.StatusOK, response.Status)
			}

			conn, err := dial(t.Context(), redis)
			if err != nil {
				t.Fatal(err)
			}
			fmt.Fprintf(conn, "AUTH %s\r\n", secret)
			line, _ := bufio.NewReader(conn).ReadString('\n')
			conn.Close()
			check("Redis", line == "+OK\r\n", line)

			rpc, err := grpc.NewClient("passthrough:///"+etcd, grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
			if err != nil {
				t.Fatal(err)
			}
			_, err = pb.NewAuthClient(rpc).Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "web", Password: secret})
			rpc.Close()
			check("etcd", err == nil, err)

			for _, command := range []string{"members", "ui"} {
				r := bed.meshkv(command, "--addr", server.http, "--token-file", writeFile(t, secret), "--ca-file", ca)
				check(command, r.code == codeOK, r)
			}
		}
		if logs := server.log.String() + server.auditLog(); strings.Contains(logs, consulSecret) || strings.Contains(logs, otherSecret) {
			t.Errorf("a log contains a secret:\n%s", logs)
		}
	})
}

// trustingClient returns an HTTP client without a certificate that trusts the CA in a file.
func trustingClient(t *testing.T, bed *testbed, caFile string) *http.Client {
	rootCAs, err := readCAFile(caFile)
	if err != nil {
		t.Fatal(err)
	}
	web := bed.operator.machine.HTTPClient()
	web.Transport.(*http.Transport).TLSClientConfig = &tls.Config{RootCAs: rootCAs}
	return web
}

func TestSuppliedSecretVerifiesTheNode(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server, foreign := bed.startSecured("host-1"), bed.startSecured("host-2")
		file := writeFile(t, consulSecret)
		bed.must("token", "web", "--read", "net", "--secret-file", file, "--addr", server.socket())
		caOf := func(a *testAgent) string { return writeFile(t, bed.must("ca", "show", "--data-dir", a.dir)) }
		for _, command := range []string{"members", "ui"} {
			args := []string{command, "--addr", server.http, "--token-file", file}
			wantResult(t, bed.meshkv(args...), codeDenied, "--ca-file", "meshkv ca show")
			wantResult(t, bed.meshkv(append(args, "--ca-file", caOf(foreign))...), codeDenied, "--ca-file")
			wantResult(t, bed.meshkv(append(args, "--ca-file", file)...), codeUsage, "has no certificate")
		}
		truncated := strings.TrimPrefix(trust.NewAccessToken(trust.KeyHash{}).Text(), "mkvt_")
		wantResult(t, bed.meshkv("members", "--addr", server.http, "--token-file", writeFile(t, truncated)), codeUsage, "truncated")
		wantResult(t, bed.meshkv("ca", "show", "--addr", server.http, "--token-file", file), codeUsage, "on a node")

		rootCAs, err := readCAFile(caOf(server))
		if err != nil {
			t.Fatal(err)
		}
		_, err = client.Dial(t.Context(), "other.example:7951", &client.DialOptions{
			AccessToken: consulSecret, RootCAs: rootCAs,
			DialTo: func(ctx context.Context, _ string) (net.Conn, error) { return bed.operator.DialAPI(ctx, server.http) },
		})
		if !errors.Is(err, client.ErrDenied) || !strings.Contains(err.Error(), "from the node's certificate") {
			t.Errorf("dial by a name that the certificate lacks: %v", err)
		}
	})
}

func TestSupplyingASecret(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startSecured("host-1")
		token := func(stdin string, args ...string) result {
			c := bed.command(append([]string{"token", "--addr", server.socket()}, args...)...)
			c.app.stdin = strings.NewReader(stdin)
			r := c.run()
			if strings.Contains(r.stdout+r.stderr, consulSecret) || strings.Contains(r.stdout, "mkvt_") {
				t.Errorf("token %v printed a secret: %+v", args, r)
			}
			return r
		}
		supply := func(name, secret string, flags ...string) result {
			return token(secret, append(flags, name, "--read", "net", "--secret-file", "-")...)
		}
		ca := writeFile(t, bed.must("ca", "show", "--data-dir", server.dir))
		use := func(secret string) int {
			return bed.meshkv("members", "--addr", server.http, "--token-file", writeFile(t, secret), "--ca-file", ca).code
		}
		ctx, admin := server.connect()
		records := func() string {
			page, err := reply.Document[client.SecurityPage](admin.Call(ctx, &client.Call{Op: client.OpBackupSecurity}))
			if err != nil {
				t.Fatal(err)
			}
			return string(page.Records)
		}

		wantResult(t, supply("web", consulSecret, "-o", "json"), codeOK, `"tokens":1`)
		first := records()
		for _, saved := range []string{consulSecret + "\n", consulSecret + "\r\n", "\ufeff" + consulSecret} {
			if r := supply("web", saved, "-o", "raw"); r != (result{}) || records() != first {
				t.Errorf("repeating the command with %q was not a no-op: %+v", saved, r)
			}
		}
		wantResult(t, supply("db", consulSecret), codeConflict, "client web already has this secret")
		wantResult(t, supply("local", otherSecret), codeUsage, "reserved")
		wantResult(t, supply("db", "00000000-0000-0000-0000-000000000002"), codeUsage, "does not look random", "openssl rand")
		wantResult(t, supply("db", "\n"), codeUsage, "empty")
		wantResult(t, supply("web", otherSecret, "--undo"), codeUsage, "cannot both")
		wantResult(t, supply(consulSecret, consulSecret), codeUsage, "names are public")
		for _, misplaced := range [][]string{{"--secret-file", consulSecret}, {"--token-file", consulSecret}, {consulSecret}, {"-token=" + consulSecret}} {
			wantResult(t, token("", append([]string{"db", "--read", "net"}, misplaced...)...), codeUsage, "-file")
		}
		if records() != first {
			t.Error("a refused command has changed a client")
		}

		// A second secret replaces the first, and supplying the first again reverses that.
		wantResult(t, supply("web", otherSecret), codeOK, "previous token stops working")
		wantResult(t, supply("web", consulSecret, "-o", "json"), codeOK, `"tokens":2`)
		wantResult(t, supply("web", consulSecret, "--valid", "24h"), codeOK, "the token expires at")
		wantResult(t, supply("web", consulSecret, "--valid", "48h"), codeOK, "the expiry is unchanged")
		wantResult(t, supply("web", consulSecret, "--valid", "2h"), codeOK)
		time.Sleep(trust.ReplacementGrace + time.Minute)
		if got, want := [2]int{use(consulSecret), use(otherSecret)}, [2]int{codeOK, codeDenied}; got != want {
			t.Errorf("exit codes with the newest and the replaced secret: %v, want %v", got, want)
		}
		wantResult(t, supply("web", consulSecret, "--valid", "2h"), codeOK)
		time.Sleep(time.Hour)
		if code := use(consulSecret); code != codeDenied {
			t.Errorf("exit code %d after the first expiry", code)
		}
	})
}

package commands

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

// healthcheckTimeout is below the timeout of the image's HEALTHCHECK.
const healthcheckTimeout = 5 * time.Second

// healthcheckCommand is the health check of the container image. Swarm kills unhealthy
// containers, so it fails only for an agent that hangs. It passes for a node that is not
// ready, and for a container that runs another command or has its API elsewhere.
func (a *app) healthcheckCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "healthcheck",
		Short:   "Fail if the agent in this container hangs",
		Example: "  meshkv healthcheck",
		Hidden:  true,
		Args:    exactArgs(),
		RunE:    func(cmd *cobra.Command, _ []string) error { return a.healthcheck(cmd.Context()) },
	}
}

func (a *app) healthcheck(ctx context.Context) error {
	dir, _ := a.env(dataDirEnv)
	network, addr := "unix", a.probeSocket(dir)
	if addr == "" {
		listen, _ := a.env(envName("http"))
		network, addr = "tcp", cmp.Or(localAPIAddr(listen), strings.TrimPrefix(defaultAPIAddr, "http://"))
		if !a.accepts(network, addr) {
			_, err := fmt.Fprintf(a.stdout, "not checked: no agent listens on %s\n", addr)
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, healthcheckTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/livez", nil)
	if err != nil {
		return err
	}
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return a.sys.Dial(ctx, network, addr) },
	}
	resp, err := transport.RoundTrip(req)
	if err == nil {
		resp.Body.Close()
	} else if expired(ctx) { // a refusal, such as that of a TLS port, is an answer too
		return fmt.Errorf("the agent at %s has not answered for %v; restart it", addr, healthcheckTimeout)
	}
	_, err = fmt.Fprintln(a.stdout, "alive")
	return err
}

package remote

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"

	"github.com/meshkv/meshkv/client"
)

// CallHTTP sends a request to the HTTP API of the node c, and converts an error response into a
// client error. It serves the operations that the native protocol lacks.
func (d *Dialer) CallHTTP(ctx context.Context, c Node, method, path, body string) error {
	at, ok := c.(interface {
		DialHTTP(context.Context) (net.Conn, error)
	})
	if !ok {
		return errors.New("internal error: the connection to the node does not support HTTP; please report this as a bug")
	}
	timeout := d.Timeout
	if timeout <= 0 {
		timeout = NoTimeout
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://localhost"+path+"?timeout="+timeout.String(), strings.NewReader(body))
	if err != nil {
		return err
	}
	// A Transport without a Proxy function ignores HTTP_PROXY, as the CLI's other
	// connections do.
	direct := http.Transport{DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return at.DialHTTP(ctx) }}
	resp, err := direct.RoundTrip(req)
	if err != nil {
		return fmt.Errorf("%w: %w", client.ErrUnknownOutcome, err)
	}
	defer resp.Body.Close()
	var answer struct {
		Error struct{ Code, Message string }
	}
	err = json.NewDecoder(io.LimitReader(resp.Body, 1<<16)).Decode(&answer)
	switch {
	case resp.StatusCode == http.StatusOK:
		return nil
	case err != nil || answer.Error.Code == "":
		return fmt.Errorf("%w: the node answered with status %d", client.ErrUnknownOutcome, resp.StatusCode)
	}
	return client.ErrorOf(answer.Error.Code, answer.Error.Message)
}

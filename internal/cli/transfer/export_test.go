package transfer

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// The export of a strong keyspace with long keys can be imported into another strong keyspace. An
// eventual keyspace rejects it before the first write.
func TestLongKeysSurviveAnExport(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		ctx, server := t.Context(), c.Form(nodetest.Shape{Servers: 1})[0]
		c.CreateStrong("ks", 1)
		c.CreateStrong("copy", 1)
		const keys = 300 // more than fit in one transaction's result
		for i := range keys {
			key := fmt.Sprintf("%0*d", client.MaxStrongKey, i)
			step := program.Step{Op: program.OpSet, Key: key}
			if _, err := server.Node.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallProgram, Program: &program.Program{Steps: []program.Step{step}}}); err != nil {
				t.Fatal(err)
			}
		}
		tool := Client{Dialer: &remote.Dialer{Addr: "http://127.0.0.1:7951", Dial: func(context.Context, string, *client.DialOptions) (remote.Node, error) {
			return server.Client(nil), nil
		}}}
		var export strings.Builder
		if err := tool.Export(ctx, &export, "ks", ExportOptions{}); err != nil {
			t.Fatal(err)
		}
		for _, wantEqual := range []int{0, keys} {
			if r, err := tool.Import(ctx, "copy", bulk.Input{Reader: strings.NewReader(export.String())}, ImportOptions{}); err != nil || r.Equal != wantEqual {
				t.Fatalf("got %+v, %v, want %d equal keys", r, err, wantEqual)
			}
		}
		if _, err := tool.Import(ctx, "eventual", bulk.Input{Reader: strings.NewReader(export.String())}, ImportOptions{}); err == nil || !strings.Contains(err.Error(), "use a strong keyspace") {
			t.Errorf("import into an eventual keyspace: %v", err)
		}
	})
}

package peer

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

// Main serves requests on stdin and stdout until stdin is closed. It exits the
// process on an error.
func Main(start StartFunc) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if err := Serve(ctx, os.Stdin, os.Stdout, start); err != nil {
		fmt.Fprintln(os.Stderr, "peer:", err)
		os.Exit(1)
	}
}

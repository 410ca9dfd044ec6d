// As in earlier releases, SSL_CERT_FILE does not replace the trust store of macOS or Windows.
//go:debug x509sslcertoverrideplatform=0

// Command meshkv runs meshkv nodes and is their command-line client. The commands, their
// output and their exit codes are described in docs/reference/cli.md.
package main

import (
	"os"

	"github.com/meshkv/meshkv/internal/cli/commands"
)

func main() { os.Exit(commands.Main()) }

package node

import "github.com/meshkv/meshkv/internal/base/optnames"

// fieldNames replaces the CLI flags in error messages with the corresponding fields of
// Config, for applications that embed a node.
var fieldNames = optnames.New(map[string]string{
	"--admin-socket":       "Config.AdminSocket",
	"--bootstrap-expect":   "Config.BootstrapExpect",
	"--failure-timeout":    "Config.FailureTimeout",
	"--socket-group":       "Config.SocketGroup",
	"--advertise":          "Config.Advertise",
	"--authority":          "Config.Authority",
	"--bind":               "Config.Bind",
	"--bootstrap-servers":  "Config.BootstrapServers",
	"--cert-addr":          "Config.CertAddr",
	"--cluster":            "Config.Cluster",
	"--data-dir":           "Config.DataDir",
	"--disposable":         "Config.Disposable",
	"--http":               "Config.HTTP",
	"--init":               "Config.Init",
	"--insecure":           "Config.Insecure",
	"--join":               "Config.Join",
	"--join TOKEN@HOST":    "TOKEN@HOST in Config.Join",
	"--keyspaces":          "Config.Keyspaces",
	"--leave-on-terminate": "Config.LeaveOnStop",
	"--self-heal":          "Config.SelfHeal",
	"--max-memory":         "Config.MaxMemory",
	"--name":               "Config.Name",
	"--ready-alone":        "Config.ReadyAlone",
	"--reap-after":         "Config.ReapAfter",
	"--server":             "Config.Server",
	"--shutdown-timeout":   "Config.ShutdownTimeout",
	"cert-names is":        "Config.CertNames is",
})

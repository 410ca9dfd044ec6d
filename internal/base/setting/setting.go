// Package setting lets an error name a setting that is a flag in the CLI, and a field in the Go API.
//
// Shared code passes a [Name] to [Errorf], which prints the flag. A public package passes its
// errors through [ForGo], so that applications see the field. The CLI undoes that with [ForCLI].
package setting

import (
	"errors"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/internal/base/oldmessage"
)

// A Name is how the users of the CLI and of the Go API know one setting.
type Name struct{ flag, field string }

// String returns the flag.
func (n Name) String() string { return n.flag }

// The settings of a node.
var (
	AdminSocket      = Name{"--admin-socket", "Config.AdminSocket"}
	Advertise        = Name{"--advertise", "Config.Advertise"}
	Authority        = Name{"--authority", "Config.Authority"}
	Bind             = Name{"--bind", "Config.Bind"}
	BootstrapExpect  = Name{"--bootstrap-expect", "Config.BootstrapExpect"}
	BootstrapServers = Name{"--bootstrap-servers", "Config.BootstrapServers"}
	CertAddr         = Name{"--cert-addr", "Config.CertAddr"}
	CertNames        = Name{"cert-names", "Config.CertNames"}
	DataDir          = Name{"--data-dir", "Config.DataDir"}
	Disposable       = Name{"--disposable", "Config.Disposable"}
	FailureTimeout   = Name{"--failure-timeout", "Config.FailureTimeout"}
	HTTP             = Name{"--http", "Config.HTTP"}
	Init             = Name{"--init", "Config.Init"}
	Insecure         = Name{"--insecure", "Config.Insecure"}
	Join             = Name{"--join", "Config.Join"}
	JoinToken        = Name{"--join TOKEN@HOST", "TOKEN@HOST in Config.Join"}
	Keyspaces        = Name{"--keyspaces", "Config.Keyspaces"}
	NodeName         = Name{"--name", "Config.Name"}
	ReapAfter        = Name{"--reap-after", "Config.ReapAfter"}
	SelfHeal         = Name{"--self-heal", "Config.SelfHeal"}
	Server           = Name{"--server", "Config.Server"}
	ShutdownTimeout  = Name{"--shutdown-timeout", "Config.ShutdownTimeout"}
	SocketGroup      = Name{"--socket-group", "Config.SocketGroup"}
)

// RootCAsToCertificate follows "set". It includes the value, which is a file only in the CLI.
var RootCAsToCertificate = Name{"--ca-file or MESHKV_CA_FILE to a file with the certificate", "DialOptions.RootCAs to the certificate"}

// Errorf is like [fmt.Errorf], but remembers the arguments that are a [Name], for [ForGo].
func Errorf(format string, args ...any) error {
	goArgs := slices.Clone(args)
	for i, arg := range args {
		switch arg := arg.(type) {
		case Name:
			goArgs[i] = arg.field
		case error:
			goArgs[i] = ForGo(arg)
		}
	}
	return &flagError{fmt.Errorf(format, args...), fmt.Errorf(format, goArgs...).Error()}
}

// A flagError is an error whose message names flags.
type flagError struct {
	error
	goText string
}

func (e *flagError) Unwrap() error { return e.error }

// ForGo returns an error that wraps err, and names a field wherever [Errorf] has printed a flag.
// It returns err itself if err is nil or does not come from Errorf.
func ForGo(err error) error {
	if !errors.As(err, new(*flagError)) {
		return err
	}
	return &GoError{cli: err, text: oldmessage.Render(err, func(cause error) (string, bool) {
		if e, ok := cause.(*flagError); ok {
			return e.goText, true
		}
		return "", false
	})}
}

// A GoError is an error whose message names fields. It wraps the same error with flags.
type GoError struct {
	text string
	cli  error
}

func (e *GoError) Error() string { return e.text }
func (e *GoError) Unwrap() error { return e.cli }

// ForCLI undoes [ForGo] and [RemoteForGo]. It returns any other error unchanged.
func ForCLI(err error) error {
	if e, ok := err.(*GoError); ok {
		return e.cli
	}
	return err
}

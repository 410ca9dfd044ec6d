package setting

import "github.com/meshkv/meshkv/internal/base/oldmessage"

// remoteNames are the settings that a node names in the messages that it sends.
var remoteNames = []Name{
	Advertise, Authority, Bind, BootstrapExpect, BootstrapServers, CertAddr, DataDir, HTTP, Init, Insecure,
	Join, JoinToken, Keyspaces, NodeName, ReapAfter, SelfHeal, Server, ShutdownTimeout,
	{"--cluster", "Config.Cluster"},
	{"--leave-on-terminate", "Config.LeaveOnStop"},
	{"--max-memory", "Config.MaxMemory"},
	{"--ready-alone", "Config.ReadyAlone"},
}

// TextForGo replaces the flags in a message that nodes exchange as text, such as a reason why a node is not ready.
func TextForGo(message string) string {
	return oldmessage.ReplaceFlags(message, func(flag string) string {
		for _, name := range remoteNames {
			if name.flag == flag {
				return name.field
			}
		}
		return flag
	})
}

// RemoteForGo is like [ForGo], for an error that may come from another node, and so holds no [Name].
func RemoteForGo(err error) error {
	if err == nil {
		return nil
	}
	inGo := &GoError{TextForGo(err.Error()), err}
	if oldmessage.SameText(inGo, err) {
		return err
	}
	return inGo
}

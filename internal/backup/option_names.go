package backup

// OptionNames are the words by which errors and warnings refer to the options of a backup
// or a restore. The CLI passes its flags, and an embedded node passes its Go fields.
type OptionNames struct {
	// Each of these fields names the option of the same name.
	Keyspaces, AllowStale, As, Wins, Exact, Floor, NoEpoch, NoSecurity string

	WinsBackup  string // the option Wins, set to WinsBackup
	WinsChoices string // the option Wins, and all its values
	Resume      string // how to repeat a restore with WinsBackup
}

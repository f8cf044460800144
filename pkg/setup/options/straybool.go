package options

// RefuseStrayBool adds an error if the boolean flag was followed by a separate "true" or "false".
// pflag does not take that word as the value, so "--flag false" turns the flag on. For most flags
// that is only a warning, but a flag that gives consent must not be on when the user wrote "false".
func (o *Options) RefuseStrayBool(f *Findings, flag string) {
	if word, found := o.Flags.strayBools[flag]; found {
		f.Errorf("%q after --%s would be ignored: write --%s=%s", word, flag, flag, word)
	}
}

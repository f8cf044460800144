package options

// RefuseStrayBool adds an error if "true" or "false" follows the boolean flag without "=". Other flags get only a warning
// for that, but one that gives consent must not be true after "false".
func (o *Options) RefuseStrayBool(f *Findings, flag string) {
	if word, found := o.Flags.strayBools[flag]; found {
		f.Errorf("%q after --%s would be ignored: write --%s=%s", word, flag, flag, word)
	}
}

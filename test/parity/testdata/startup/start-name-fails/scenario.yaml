# The driver does not tell its name.
difference: The driver fails to report its name, capabilities or node
driver:
  answers:
  - {method: GetPluginInfo, code: Internal}
steps:
- pause: 2s

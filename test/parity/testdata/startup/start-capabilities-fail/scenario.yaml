# The driver does not tell the capabilities of its controller.
difference: The driver fails to report its name, capabilities or node
driver:
  answers:
  - {method: ControllerGetCapabilities, code: Unimplemented}
steps:
- pause: 2s

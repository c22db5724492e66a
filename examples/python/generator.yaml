# Settings for openapi-python-client 0.29.
content_type_overrides:
  # It emits broken code for a route that accepts both a list and an object, so this hides JSON Patch from it.
  application/json-patch+json: unsupported/json-patch
  # It would drop the bodies of these responses.
  application/x-starling-backup: application/octet-stream
  application/openmetrics-text; version=1.0.0; charset=utf-8: text/plain

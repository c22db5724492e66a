# Settings for openapi-python-client. Version 0.29 emits broken code for a route that accepts both a list and an
# object, so this hides JSON Patch from it. The generated client sends merge patches.
content_type_overrides:
  application/json-patch+json: unsupported/json-patch

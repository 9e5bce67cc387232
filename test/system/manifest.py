"""Prints a manifest as JSON after a round trip through the API models, which drops unknown fields."""
import json
import sys
from types import SimpleNamespace

import yaml
from kubernetes.client import ApiClient

api = ApiClient()
with open(sys.argv[1], encoding="utf-8") as file:
    written = list(yaml.safe_load_all(file))
models = [api.deserialize(SimpleNamespace(data=json.dumps(one)), "V1" + one["kind"]) for one in written]
json.dump({"written": written, "understood": api.sanitize_for_serialization(models)}, sys.stdout)

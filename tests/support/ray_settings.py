"""Define the settings with which tests start Ray."""

import secrets

# By default, Ray gives its workers low priority, so that a sweep would make no progress while other tests compute. It
# also starts processes in advance, which no test uses.
RAY_TEST_ENVIRONMENT = {"RAY_worker_niceness": "0", "RAY_prestart_worker_first_driver": "0"}
RAY_TEST_ENVIRONMENT["RAY_AUTH_TOKEN"] = secrets.token_hex(32)  # otherwise, `ray.init` writes one into the user's home

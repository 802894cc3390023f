"""HTTP requests to outside servers, through the proxies of the daemon's environment."""

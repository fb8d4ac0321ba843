"""The application that test_servers.py runs in web servers and in forked processes."""

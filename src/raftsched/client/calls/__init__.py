"""The methods of Client, in one part for each noun. `async_client.py` joins the parts."""

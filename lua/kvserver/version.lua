return "0.10.0"

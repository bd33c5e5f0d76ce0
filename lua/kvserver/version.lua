return "0.9.0"

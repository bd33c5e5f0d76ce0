return "0.4.0"
